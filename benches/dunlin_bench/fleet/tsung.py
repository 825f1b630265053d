"""Generates the load of pairs with Tsung, which shares no code with Dunlin's load generator."""

import argparse
import math
import pathlib
import re
import secrets
import time

from ..brokers import Broker
from ..processes import HOST, Failure, Process, cpu_nanoseconds, free_port, output, process_tree, wait_until
from ..report import Report

CONNECTS_PER_SECOND = 2500
# Tsung starts each client relative to the previous one, so that delays add up. The run allows for this factor.
MAX_SLOWDOWN = 3
# Time in seconds between the phases of a run, so that connects and disconnects stay out of the measurement.
PAUSE = 2
POLL_INTERVAL = 0.5
# Tsung's counters, and their names in the report.
COUNTERS = {"mqtt_published": "published", "mqtt_server_pubacked": "acknowledged", "mqtt_server_published": "received"}


def measure(broker: Broker, directory: pathlib.Path, pairs: int, options: argparse.Namespace) -> Report:
    """Returns Tsung's counts, and the CPU time of the broker per received message."""
    messages = options.seconds * options.samples
    config, port = directory / "tsung.xml", free_port()
    config.write_text(configuration(broker.port, pairs, messages))
    # Erlang nodes accept commands from the network, so both programs listen only on the loopback address.
    epmd = Process(["epmd", "-address", HOST, "-port", str(port)], directory / "epmd.log")
    flags = f"-start_epmd false -kernel inet_dist_use_interface {{{HOST.replace('.', ',')}}}"
    flags += f" -pa {compile_mqtt_client(options.tsung, directory)}"
    command = ["env", f"HOME={directory}", f"ERL_EPMD_PORT={port}", f"ERL_FLAGS={flags}", options.tsung, "-n"]
    command += ["-I", HOST, "-i", secrets.token_hex(16), "-f", str(config), "-l", str(directory / "tsung"), "start"]
    with epmd, Process(command, directory / "tsung.log", has_session=False) as tsung:
        tsung.wait_until("all clients are connected", lambda: connections(broker) >= 2 * pairs, POLL_INTERVAL)
        nanoseconds = cpu_while_connected(broker, 2 * pairs)
        wait_until("Tsung exits", lambda: tsung.child.poll() is not None)
    log = next(directory.glob("tsung/*/tsung.log")).read_text()
    # Each line has the count of an interval, and the total. The last total wins.
    totals = dict(re.findall(r"^stats: (\w+) \d+ (\d+)$", log, re.MULTILINE))
    counts = {name: int(totals.get(counter, 0)) for counter, name in COUNTERS.items()}
    if set(counts.values()) != {pairs * messages}:
        raise Failure(f"expected {pairs * messages} messages, but Tsung has counted {counts}")
    return {**counts, "broker_cpu_us": nanoseconds / 1000 / counts["received"]}


def compile_mqtt_client(tsung: str, directory: pathlib.Path) -> pathlib.Path:
    """Compiles a corrected copy of Tsung's MQTT module, and returns its directory.

    Tsung 1.7 sends SUBSCRIBE with QoS 0 in the fixed header. MQTT requires 1, so Dunlin would close the connection.
    """
    installed = re.search(r"^INSTALL_DIR=(.+)$", pathlib.Path(tsung).read_text(), re.MULTILINE)
    source = next(pathlib.Path(installed[1]).glob("tsung-*/src/ts_mqtt.erl"), None) if installed else None
    if source is None:
        raise Failure(f"the source file ts_mqtt.erl of {tsung} was not found")
    copy = directory / source.name
    copy.write_text(source.read_text().replace("?SUBSCRIBE, arg = Arg}", "?SUBSCRIBE, qos = 1, arg = Arg}"))
    includes = (f"-I{it}" for it in source.parents[2].glob("*/include"))
    output("erlc", *includes, "-o", str(directory), str(copy))
    return directory


def connections(broker: Broker) -> int:
    """Returns the number of established TCP connections to the port of the broker."""
    table = pathlib.Path("/proc/net/tcp").read_text()
    return len(re.findall(rf":{broker.port:04X} \w+:\w+ 01 ", table))


def cpu_while_connected(broker: Broker, clients: int) -> int:
    """Waits until a client disconnects. Returns the broker's CPU time until the last poll before, in nanoseconds."""
    pids = list(process_tree(broker.child.pid))
    start = end = sum(map(cpu_nanoseconds, pids))
    while True:
        time.sleep(POLL_INTERVAL)
        now = sum(map(cpu_nanoseconds, pids))
        if connections(broker) < clients:
            return end - start
        end = now


def configuration(port: int, pairs: int, messages: int) -> str:
    """All subscribers connect, and then all publishers. They disconnect after the last message."""
    # Whole seconds spread the messages too.
    ramp = math.ceil(pairs / CONNECTS_PER_SECOND)
    starts = {"subscriber": 0, "publisher": ramp + 1}
    users = "\n".join(
        f'<user session="{session}" start_time="{1000 * start + 1000 * ramp * number // pairs}" unit="millisecond"/>'
        for session, start in starts.items()
        for number in range(pairs)
    )
    # Tsung numbers the clients as they start. It would replace a string of one digit with the code of that character.
    number = f"list_to_integer(ts_user_server:get_unique_id(Client)) rem {pairs}"
    connect = f"""<setdynvars sourcetype="eval" code="fun(Client) -> integer_to_binary({number}) end.">
          <var name="pair"/>
        </setdynvars>
        <request><mqtt type="connect" clean_start="true" keepalive="300"/></request>"""
    longest_ramp = MAX_SLOWDOWN * ramp
    quiet = longest_ramp + PAUSE
    return f"""<?xml version="1.0"?>
    <!DOCTYPE tsung SYSTEM "/usr/share/tsung/tsung-1.0.dtd">
    <tsung loglevel="error">
      <clients><client host="localhost" use_controller_vm="true" maxusers="{2 * pairs + 1}"/></clients>
      <servers><server host="{HOST}" port="{port}" type="tcp"/></servers>
      <load>{users}</load>
      <sessions>
        <session name="subscriber" probability="100" type="ts_mqtt">
          {connect}
          <request subst="true"><mqtt type="subscribe" topic="load/pair/%%_pair%%" qos="1"/></request>
          <thinktime value="{longest_ramp + 1 + 2 * quiet + messages}" random="false"/>
          <request><mqtt type="disconnect"/></request>
        </session>
        <session name="publisher" probability="0" type="ts_mqtt">
          {connect}
          <thinktime value="{quiet}" random="false"/>
          <for from="1" to="{messages}" var="message">
            <request subst="true"><mqtt type="publish" topic="load/pair/%%_pair%%" qos="1">{"x" * 16}</mqtt></request>
            <thinktime value="1" random="false"/>
          </for>
          <thinktime value="{quiet}" random="false"/>
          <request><mqtt type="disconnect"/></request>
        </session>
      </sessions>
    </tsung>
    """

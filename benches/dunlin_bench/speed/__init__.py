#!/usr/bin/env python3
"""Compares the performance of Dunlin, a minimal MQTT router and Debian's Mosquitto.

Builds the release binaries unless their paths are given, prints tables and writes
all results to benches/results/. The machine needs two idle CPUs.

Each measurement starts a new broker on CPU 0 and the load generator on CPU 1.
The brokers are measured in turn. The table shows the median of all runs.

    benches/speed                           all scenarios, about 5 minutes
    benches/speed --runs 1 --seconds 0.3    a quick look
    benches/speed --before old/dunlin       an earlier version as one more column
    benches/speed --table speed,visits,tls  several tables
    benches/speed --only bare,mosquitto --rows pairs
    benches/speed --only dunlin,dunlin-2    one and two workers, using both CPUs
    benches/speed --table durable           persistent subscribers, stored on disk
    benches/speed --table plugins           cost of an ACL plugin with cached decisions
    benches/speed --table asked             cost of plugins that are called for each message
    benches/speed --table logins            cost of authentication methods per CONNECT
    benches/speed --table visits            short connections, with connection logging
    benches/speed --table tls               messages and full handshakes over TLS
"""

import argparse
import base64
import contextlib
import hashlib
import hmac
import http.server
import json
import os
import pathlib
import resource
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

sys.dont_write_bytecode = True

from bench_common import ROOT, WITH_OPENSSL_DEFAULTS, create_certificate, save

RELEASE = ROOT / "target" / "release"
# Paths of the programs, which options replace. "binary" is also the load generator.
PROGRAMS = {
    "binary": RELEASE / "dunlin",
    "before": None,
    "bare": RELEASE / "dunlin-bare",
    "mosquitto": shutil.which("mosquitto") or "/usr/sbin/mosquitto",
}
BROKER_CPUS, LOAD_CPU = {"dunlin-2": "0,1"}, "1"

# Time in seconds for which messages are sent before the measurement starts.
WARM_UP = 0.25

# Maximum time in seconds for a broker to start.
BROKER_TIMEOUT = 10

# Maximum time of a run in seconds. If a broker stops responding, the load generator exits earlier.
RUN_LIMIT = 300


# --- Brokers ----------------------------------------------------------------

# Allows only the topics of the load generator.
ACL = "topic readwrite load/#\n"

# Disables limits that would affect many clients on one machine.
DUNLIN_TOML = """\
workers = {workers}
durability = "{durability}"

[[listeners]]
address = "127.0.0.1:{port}"

[access]
allow_anonymous = true
acl_file = "{directory}/acl"

[limits]
connections_per_address = "unlimited"
handshakes_per_second = "unlimited"
queued_messages = "unlimited"
queued_bytes = "unlimited"

[logging]
level = "warn"

[admin]
address = "127.0.0.1:{admin}"
"""

# Without ACL rules. The queues are unlimited, because fan-in scenarios exceed the
# default of 1,000 messages.
MOSQUITTO_CONF = """\
listener {port} 127.0.0.1
allow_anonymous true
persistence {persistence}
max_queued_messages 0
log_type error
user root
"""


def dunlin(directory, port, workers=1, durability="fsync"):
    config = directory / "dunlin.toml"
    keys = {"directory": directory, "port": port, "admin": free_port()}
    config.write_text(DUNLIN_TOML.format(workers=workers, durability=durability, **keys))
    (directory / "admin").write_text(str(keys["admin"]))
    (directory / "acl").write_text(ACL)
    return [PROGRAMS["binary"], "serve", "--config", config]


def dunlin_2(directory, port):
    return dunlin(directory, port, workers=2)


def dunlin_os(directory, port):
    return dunlin(directory, port, durability="os")


def bare(_directory, port):
    return [PROGRAMS["bare"], str(port)]


def mosquitto(directory, port, persistence="false"):
    config = directory / "mosquitto.conf"
    config.write_text(MOSQUITTO_CONF.format(port=port, persistence=persistence))
    return [PROGRAMS["mosquitto"], "-c", config]


# With persistence, Mosquitto writes its complete state to a file every 30 minutes (by
# default) and on exit. A crash loses all messages acknowledged since the last write.
def mosquitto_disk(directory, port):
    return mosquitto(directory, port, persistence="true")


def with_log(broker, quiet, verbose):
    """Returns a variant of `broker` that runs with its default log level."""

    def start(directory, port):
        command = broker(directory, port)
        config = pathlib.Path(command[-1])
        config.write_text(config.read_text().replace(quiet, verbose))
        return command

    return start


def with_tls(broker, listener, keys):
    """Returns a variant of `broker` with TLS. Adds `keys` to the configuration after the line `listener`."""

    def start(directory, port):
        command = broker(directory, port)
        create_certificate(directory)
        config, line = pathlib.Path(command[-1]), listener.format(port=port)
        config.write_text(config.read_text().replace(line, line + keys.format(directory=directory)))
        return command

    return start


DUNLIN_TLS = """tls = {{ certificate = "{directory}/server.pem", key = "{directory}/server.key" }}\n"""
MOSQUITTO_TLS = "certfile {directory}/server.pem\nkeyfile {directory}/server.key\n"

# Plugins included with Dunlin. With a TTL of 0, the plugin is called for each message. The
# default deadline of inline plugins, 1 ms, is too short for a busy machine.
PLUGIN = """
[[plugins]]
name = "{name}"
path = "{dist}/{name}.wasm"
limits.deadline = "{deadline}"
"""
ACL_PLUGIN = """config = {{ ttl = {ttl}, rules = [{{ topic = "load/#" }}] }}"""
FILTER = """config = { rules = [{ topics = ["load/#"], not_json = "pass", drop = [{ at = "/x", is = ">", value = 3 }] }] }"""
JWT = """grants = { crypto = true }
config = { key_set = "main" }
key_sets = [{ name = "main", secret = "only for tests, and 32 bytes long" }]"""
HTTP = """grants = {{ http = ["private:http://127.0.0.1:{service}"] }}
config = {{ url = "http://127.0.0.1:{service}/", body = {{ json = {{ user = "%{{username}}", password = "%{{password}}" }} }}, cache = {{ granted = 0, refused = 0 }} }}"""
PASSWORD = "a password"


def with_plugin(name, keys, deadline="50ms"):
    def broker(directory, port):
        command = dunlin(directory, port)
        config = directory / "dunlin.toml"
        # An ACL file would apply in addition to the plugin.
        text = config.read_text().replace(f'acl_file = "{directory}/acl"\n', "")
        if name.startswith("auth"):
            text = text.replace("allow_anonymous = true", "allow_anonymous = false")
        plugin = PLUGIN.format(name=name, dist=ROOT / "plugins" / "dist", deadline=deadline)
        config.write_text(text + plugin + keys + "\n")
        return command

    return broker


def passwords(directory, port):
    command = dunlin(directory, port)
    file = directory / "users"
    make = [PROGRAMS["binary"], "passwd", "--password-stdin", file, "user"]
    subprocess.run(make, input=f"{PASSWORD}\n", text=True, check=True, stdout=subprocess.DEVNULL)
    config = directory / "dunlin.toml"
    access = f'allow_anonymous = false\npassword_file = "{file}"'
    config.write_text(config.read_text().replace("allow_anonymous = true", access))
    return command


class AllowAll(http.server.BaseHTTPRequestHandler):
    """HTTP service that accepts all clients."""

    protocol_version = "HTTP/1.1"

    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response(200)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


def auth_http(directory, port):
    service = http.server.ThreadingHTTPServer(("127.0.0.1", 0), AllowAll)
    service.daemon_threads = True
    threading.Thread(target=service.serve_forever, daemon=True).start()
    keys = HTTP.format(service=service.server_port)
    return with_plugin("auth-http", keys, "5s")(directory, port)


def token():
    """Creates an HS256 token that is valid for one hour."""

    def part(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    claims = {"sub": "user", "exp": int(time.time()) + 3600}
    head, body = (part(json.dumps(it).encode()) for it in ({"alg": "HS256"}, claims))
    signed = b".".join((head, body))
    secret = b"only for tests, and 32 bytes long"
    return b".".join((signed, part(hmac.digest(secret, signed, hashlib.sha256)))).decode()


BROKERS = {
    "dunlin": dunlin,
    "dunlin-2": dunlin_2,
    "dunlin-os": dunlin_os,
    "bare": bare,
    "mosquitto": mosquitto,
    "mosquitto-disk": mosquitto_disk,
    "dunlin-log": with_log(dunlin, 'level = "warn"', 'level = "info"'),
    "mosquitto-log": with_log(mosquitto, "log_type error\n", ""),
    "dunlin-tls": with_tls(dunlin, 'address = "127.0.0.1:{port}"\n', DUNLIN_TLS),
    "mosquitto-tls": with_tls(mosquitto, "listener {port} 127.0.0.1\n", MOSQUITTO_TLS),
    "acl": with_plugin("acl-pattern", ACL_PLUGIN.format(ttl=60)),
    "acl-ttl-0": with_plugin("acl-pattern", ACL_PLUGIN.format(ttl=0)),
    "filter": with_plugin("filter-json", FILTER),
    "passwords": passwords,
    "auth-jwt": with_plugin("auth-jwt", JWT, "5s"),
    "auth-http": auth_http,
}
# Passwords for brokers that require authentication.
PASSWORDS = {"passwords": PASSWORD, "auth-jwt": token(), "auth-http": PASSWORD}


# --- Scenarios --------------------------------------------------------------


def traffic(arguments, *more):
    return ["traffic", *arguments.split()], ("broker_cpu_us", *more)


# The window is the number of unfinished messages per publisher. It determines how many
# messages a broker can handle per system call: with small windows, system calls dominate
# the result, and with large windows they are negligible. These windows measure a mix of
# both. The bare router then needs about 0.26, 0.79, 1.39, 0.35, 0.41, 1.86, 1.72, 0.77
# and 5.8 us per delivery (first to ninth scenario, two cores of a 2.5 GHz Xeon).
# The default payload size is 64 bytes.
ROWS = {
    "pairs, 10, QoS 0": traffic("--pattern=pairs --publishers=10 --window=30"),
    "pairs, 100, QoS 1": traffic("--pattern=pairs --publishers=100 --qos=1 --window=15"),
    "pairs, 100, QoS 2": traffic("--pattern=pairs --publishers=100 --qos=2 --window=20"),
    "fan, 1 to 500, QoS 0, 16 B": traffic(
        "--pattern=fan --publishers=1 --subscribers=500 --payload=16 --window=20"
    ),
    "fan, 5 to 500, QoS 1": traffic(
        "--pattern=fan --publishers=5 --subscribers=500 --qos=1 --window=8"
    ),
    "fan, 500 to 1, QoS 1": traffic(
        "--pattern=fan --publishers=500 --subscribers=1 --qos=1 --window=4"
    ),
    "shared, 500 to 5, QoS 1": traffic(
        "--pattern=shared --publishers=500 --subscribers=5 --qos=1 --window=4"
    ),
    "wildcard, 100 to 100, QoS 0": traffic(
        "--pattern=wildcard --publishers=100 --subscribers=100 --together=10"
    ),
    "fan, 1 to 20, QoS 0, 16 KiB": traffic(
        "--pattern=fan --publishers=1 --subscribers=20 --payload=16384 --window=4"
    ),
    "pairs, 1, QoS 0, 16 B": traffic("--pattern=pairs --publishers=1 --payload=16 --window=100"),
    "pairs, 1000, QoS 1, 5000/s": traffic(
        "--pattern=pairs --publishers=1000 --qos=1 --rate=5000", "latency.p50_us", "latency.p99_us"
    ),
    "idle, 15000": (["idle", "--connections=15000"], ("connection_bytes", "connect_cpu_us")),
    "subscribe, 10000": (["subscribe", "--count=10000"], ("latency.p50_us", "latency.p99_us")),
}

DURABLE = (
    "acknowledgement.p50_us",
    "acknowledgement.p99_us",
    "acknowledgement.max_us",
    "syncs_per_second",
    "broker_written_bytes",
    "deliveries_per_second",
)


def durable(subscribers, window, payload):
    topology = f"--pattern=fan --publishers=1 --subscribers={subscribers} --persistent"
    return traffic(f"{topology} --qos=1 --window={window} --payload={payload}", *DURABLE)


DURABLE_ROWS = {
    f"1 to {subscribers}, {size}": durable(subscribers, window, payload)
    for subscribers, window in ((1, 100), (100, 100), (10_000, 4))
    for size, payload in (("64 B", 64), ("4 KiB", 4096))
}

# With a fixed rate, because the broker throttles clients that use more than 10 ms of plugin
# time per second.
ASKED_ROWS = {
    f"pairs, 10, QoS 0, {rate}/s": traffic(f"--pattern=pairs --publishers=10 --rate={rate}")
    for rate in (5000, 20000)
}

LOGIN_ROWS = {
    "idle, 5000": (["idle", "--connections=5000"], ("connects_per_second", "connect_cpu_us")),
}

VISIT_ROWS = {"visits, 10000": (["visits", "--count=10000"], ("broker_cpu_us",))}

TLS_ROWS = {
    name: ROWS[name]
    for name in (
        "pairs, 10, QoS 0",
        "pairs, 100, QoS 1",
        "fan, 1 to 500, QoS 0, 16 B",
        "fan, 1 to 20, QoS 0, 16 KiB",
        "pairs, 1000, QoS 1, 5000/s",
    )
} | {"visits, 2000, full handshake": (["visits", "--count=2000"], ("broker_cpu_us",))}

# Brokers and scenarios of each table.
TABLES = {
    "plugins": ("dunlin,acl", {"pairs, 10, QoS 0": ROWS["pairs, 10, QoS 0"]}),
    "asked": ("dunlin,acl-ttl-0,filter", ASKED_ROWS),
    "logins": ("dunlin,passwords,auth-jwt,auth-http", LOGIN_ROWS),
    "visits": ("dunlin-log,bare,mosquitto-log", VISIT_ROWS),
    "speed": ("dunlin,bare,mosquitto", ROWS),
    "tls": ("dunlin-tls,mosquitto-tls", TLS_ROWS),
    "durable": ("dunlin,dunlin-os,mosquitto-disk", DURABLE_ROWS),
}
FIGURES = {
    "broker_cpu_us": "CPU us/delivery",
    "latency.p50_us": "p50 us",
    "latency.p99_us": "p99 us",
    "connection_bytes": "bytes/connection",
    "connect_cpu_us": "CPU us/connect",
    "connects_per_second": "connects/s",
    "acknowledgement.p50_us": "ack p50 us",
    "acknowledgement.p99_us": "ack p99 us",
    "acknowledgement.max_us": "ack max us",
    "syncs_per_second": "syncs/s",
    "broker_written_bytes": "disk bytes/msg",
    "deliveries_per_second": "deliveries/s",
}


# --- Measurement ------------------------------------------------------------


@contextlib.contextmanager
def running(name, is_before):
    """Runs the named broker on CPU 0, optionally with the earlier binary. Yields its process ID, port and directory."""
    RELEASE.parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="dunlin-speed-", dir=RELEASE.parent) as directory:
        directory = pathlib.Path(directory)
        port = free_port()
        program, *arguments = BROKERS[name](directory, port)
        program = PROGRAMS["before"] if is_before else program
        command = [*WITH_OPENSSL_DEFAULTS, "taskset", "-c", BROKER_CPUS.get(name, "0"), program, *arguments]
        with open(directory / "log", "wb") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log, cwd=directory)
        try:
            wait_for_listener(name, process, port, directory / "log")
            yield process.pid, port, directory
        finally:
            process.kill()
            process.wait()


def free_port():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


def wait_for_listener(name, process, port, log):
    deadline = time.monotonic() + BROKER_TIMEOUT
    while time.monotonic() < deadline:
        if process.poll() is not None:
            sys.exit(f"{name} exited during startup:\n{log.read_text(errors='replace')}")
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), 1):
            return
        time.sleep(0.005)
    sys.exit(f"{name} is not listening after {BROKER_TIMEOUT} s:\n{log.read_text(errors='replace')}")


def measure(broker, is_before, arguments, seconds):
    """Runs the load generator once. Returns its report, or its error message."""
    with running(broker, is_before) as (pid, port, directory):
        target = [f"--broker=127.0.0.1:{port}", f"--broker-pid={pid}", "--json"]
        command = ["taskset", "-c", LOAD_CPU, PROGRAMS["binary"], "bench", *arguments, *target]
        if arguments[0] == "traffic":
            # The kernel counts CPU time in steps of 10 ms, and at a fixed rate the broker is mostly idle.
            has_rate = any(argument.startswith("--rate") for argument in arguments)
            command += [f"--warm-up={WARM_UP}", f"--seconds={2 * seconds if has_rate else seconds}"]
        if broker.endswith("-tls"):
            command += [f"--cafile={directory}/ca.pem"]
        if broker in PASSWORDS:
            command += ["--username=user", f"--password={PASSWORDS[broker]}"]
        try:
            done = subprocess.run(command, capture_output=True, text=True, timeout=RUN_LIMIT, check=False)
        except subprocess.TimeoutExpired:
            return {"error": f"timed out after {RUN_LIMIT} s"}
        if done.returncode == 0:
            return with_derived_values(json.loads(done.stdout), syncs(directory))
        return {"error": done.stderr.strip(), "report": done.stdout.strip()}


def syncs(directory):
    """Returns the number of disk syncs from the metrics, or None if the broker has none."""
    with contextlib.suppress(FileNotFoundError):
        address = f"http://127.0.0.1:{(directory / 'admin').read_text()}/metrics"
        for line in urllib.request.urlopen(address, timeout=BROKER_TIMEOUT).read().decode().splitlines():
            if line.startswith("dunlin_store_syncs_total "):
                return float(line.split()[1])


def with_derived_values(report, syncs):
    """Adds values that are computed from others."""
    if "deliveries" in report:
        report["deliveries_per_second"] = report["deliveries"] / report["seconds"]
    if syncs is not None and report.get("acknowledged"):
        # The metric covers the whole run. Assumes a constant rate of syncs per message.
        share = report["acknowledged"] / report["sent"]
        report["syncs_per_second"] = syncs * share / report["seconds"]
    return report


def figure(report, path):
    for key in path.split("."):
        report = (report or {}).get(key)
    return report


def median(reports, path):
    """Returns the median, or None if a run has no such value."""
    figures = [figure(report, path) for report in reports]
    return None if None in figures else statistics.median(figures)


# --- Output -----------------------------------------------------------------


def references(columns):
    """Returns the columns with which the first column is compared."""
    return [name for name in list(columns)[1:] if name.startswith(("before", "bare", "mosquitto"))]


def print_line(row, path, medians):
    """Prints one line of the table, with the ratio of the first broker to the others."""
    cells = [f"{row:<28}", f"{FIGURES[path]:<17}"]
    cells += [f"{number(medians[column]):>14}" for column in medians]
    own = next(iter(medians.values()))
    for reference in (medians[column] for column in references(medians)):
        cells.append(f"{own / reference:>16.2f}" if own and reference else f"{'-':>16}")
    print(" ".join(cells), flush=True)


def number(value):
    if value is None:
        return "-"
    return f"{value:.2f}" if value < 100 else f"{value:.0f}"


def print_heading(table, runs, columns):
    cells = [f"{table:<28}", f"{'median of ' + str(runs):<17}"]
    cells += [f"{column:>14}" for column in columns]
    cells += [f"{'/ ' + column:>16}" for column in references(columns)]
    print(" ".join(cells), flush=True)


# --- Command line -----------------------------------------------------------


def parse_options():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--table", default="speed", help=f"any of {', '.join(TABLES)}, separated by commas")
    parser.add_argument("--only", help="brokers to measure, separated by commas")
    parser.add_argument("--rows", default="", help="only scenarios whose name contains this text")
    parser.add_argument("--seconds", type=float, default=1, help="duration of each measurement")
    runs = os.environ.get("DUNLIN_SPEED_RUNS", "5")
    parser.add_argument("--runs", type=int, default=runs, help="number of runs per scenario and broker")
    parser.add_argument("--no-build", action="store_true", help="use the existing binaries")
    parser.add_argument("--binary", metavar="PATH", type=program, help="Dunlin, as broker and load generator")
    parser.add_argument("--before", metavar="PATH", type=program, help="earlier Dunlin, for one more column")
    parser.add_argument("--bare", metavar="PATH", type=program, help="the minimal router, dunlin-bare")
    parser.add_argument("--mosquitto", metavar="PATH", type=program, help="Mosquitto")
    options = parser.parse_args()
    options.tables = {}
    for table in options.table.split(","):
        if table not in TABLES:
            parser.error(f"unknown table: {table}")
        brokers, rows = TABLES[table]
        brokers = (options.only or brokers).split(",")
        if unknown := set(brokers) - set(BROKERS):
            parser.error(f"unknown broker: {', '.join(sorted(unknown))}")
        if options.before and brokers[0].startswith(("bare", "mosquitto")):
            parser.error("--before requires that the first broker is Dunlin")
        if matching := {name: row for name, row in rows.items() if options.rows in name}:
            options.tables[table] = brokers, matching
    if not options.tables:
        available = (name for table in options.table.split(",") for name in TABLES[table][1])
        parser.error(f"no matching scenario; available: {'; '.join(available)}")
    return options


def program(text):
    path = shutil.which(text)
    if path is None:
        raise argparse.ArgumentTypeError(f"{text} is not an executable file")
    return os.path.abspath(path)


def build(options):
    """Builds the programs that are needed and whose paths are not given."""
    packages = [] if options.binary else ["-p", "dunlin"]
    if not options.bare and any("bare" in brokers for brokers, _ in options.tables.values()):
        packages += ["-p", "dunlin-bare"]
    if packages:
        subprocess.run(["cargo", "build", "--release", *packages], cwd=ROOT, check=True)


def measure_table(table, brokers, rows, options):
    """Prints a table. Yields the results of each row."""
    # The column "before" runs the earlier binary with the configuration of the first broker.
    columns = {brokers[0]: brokers[0]} | ({"before": brokers[0]} if options.before else {})
    columns |= {broker: broker for broker in brokers}
    print_heading(table, options.runs, columns)
    for row, (arguments, paths) in rows.items():
        reports = {column: [] for column in columns}
        for _ in range(options.runs):
            for column, broker in columns.items():
                reports[column].append(measure(broker, column == "before", arguments, options.seconds))
        for path in paths:
            print_line(row, path, {column: median(reports[column], path) for column in columns})
        for column, report in ((c, r) for c in reports for r in reports[c] if "error" in r):
            print(f"  {column}: {report['error']}")
        yield {"table": table, "row": row, "arguments": arguments, "runs": reports}


def main():
    options = parse_options()
    # Exit through the context managers, so that the broker is stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    PROGRAMS.update({name: path for name in PROGRAMS if (path := getattr(options, name))})
    if not options.no_build:
        build(options)
    results = []
    for table, (brokers, rows) in options.tables.items():
        results += measure_table(table, brokers, rows, options)
    save("speed", results)
    failed = any("error" in r for row in results for runs in row["runs"].values() for r in runs)
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)

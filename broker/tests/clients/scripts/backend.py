"""Runs a fleet of chargers through a client that openapi-python-client generates, with only scoped tokens.

Arguments: the admin address and the MQTT address of each node. Environment: USERS_TOKEN, CLIENTS_TOKEN and PUBLISH_TOKEN.
The client is generated in the current directory.
"""

import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import cycle
from pathlib import Path
from queue import SimpleQueue
from threading import Event
from urllib.request import Request, urlopen

from paho.mqtt import client as mqtt
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

# The package `dunlin_client` only exists after `generate_client`.
lazy from dunlin_client import AuthenticatedClient, models
lazy from dunlin_client.api.access import get_access, import_users
lazy from dunlin_client.api.bans import ban_clients, list_bans
lazy from dunlin_client.api.clients import list_clients
lazy from dunlin_client.api.messages_and_topics import publish
lazy from dunlin_client.api.users import (
    create_user,
    list_users,
    set_password,
    update_user,
)

ADMINS = sys.argv[1::2]
LISTENERS = sys.argv[2::2]
CHARGERS = 36
TIMEOUT_SECONDS = 60
OVERLAP_SECONDS = 3600
BAD_FIRMWARE = "1.2.3"
# The ban must not match a version that only starts like the bad one.
GOOD_FIRMWARE = "1.2.30"


class Service:
    """Backend service with the token of one scoped role. Sends its requests to all nodes in turn."""

    def __init__(self, role):
        token = os.environ[f"{role.upper()}_TOKEN"]
        self.nodes = [AuthenticatedClient(f"http://{admin}", token, timeout=2 * TIMEOUT_SECONDS) for admin in ADMINS]
        self.turns = cycle(self.nodes)

    def call(self, operation, *path, via=None, status=200, **arguments):
        response = operation.sync_detailed(*path, client=via or next(self.turns), **arguments)
        assert response.status_code == status, (operation.__name__, response.status_code, response.content)
        return response.parsed


class Charger:
    """Device whose connections go to all nodes in turn. Every second one has a persistent session."""

    def __init__(self, number):
        self.name = f"cp-{number:02}"
        self.attributes = {"site": "north" if number < CHARGERS // 3 else "south"}
        self.firmware = BAD_FIRMWARE if number % 5 == 0 else GOOD_FIRMWARE
        self.is_persistent = number % 2 == 0
        self.password = None
        self.turn = number
        self.client = None
        self.events = None

    def log_in(self, password):
        """Connects to the next node, and returns the reason code and whether the session existed."""
        self.turn += 1
        host, port = LISTENERS[self.turn % len(LISTENERS)].split(":")
        events = self.events = SimpleQueue()
        client = self.client = mqtt.Client(
            mqtt.CallbackAPIVersion.VERSION2, self.name, protocol=mqtt.MQTTv5, reconnect_on_failure=False
        )
        client.on_connect = lambda _client, _data, flags, reason, _properties: events.put((reason, flags.session_present))
        client.on_subscribe = lambda _client, _data, _id, reasons, _properties: events.put(reasons)
        client.on_disconnect = lambda _client, _data, flags, reason, _properties: events.put(
            (reason, flags.is_disconnect_packet_from_server)
        )
        client.on_message = self.reply
        client.username_pw_set(self.name, password)
        properties = Properties(PacketTypes.CONNECT)
        properties.UserProperty = ("fw", self.firmware)
        properties.SessionExpiryInterval = 3600 if self.is_persistent else 0
        client.connect(host, int(port), clean_start=not self.is_persistent, properties=properties)
        client.loop_start()
        return self.next_event()

    def next_event(self):
        return self.events.get(timeout=TIMEOUT_SECONDS)

    def connect(self):
        reason, has_session = self.log_in(self.password)
        assert reason == "Success", f"{self.name} is refused: {reason}"
        if not has_session:
            self.client.subscribe(f"chargers/{self.name}/commands", qos=1)
            assert self.next_event() == ["Granted QoS 1"], self.name

    def disconnect(self):
        self.client.disconnect()
        reason, by_broker = self.next_event()
        assert not by_broker and not reason.is_failure, f"{self.name} was disconnected: {reason}"

    def reconnect(self):
        self.disconnect()
        self.connect()

    def expect_refusals(self, password, expected):
        """Checks that each node refuses the charger."""
        for _ in LISTENERS:
            reason, _ = self.log_in(password)
            assert reason == expected, f"{self.name} got: {reason}"

    def reply(self, client, _data, command):
        properties = Properties(PacketTypes.PUBLISH)
        properties.CorrelationData = command.properties.CorrelationData
        properties.UserProperty = [*command.properties.UserProperty, ("fw", self.firmware)]
        payload = f"{self.name} did {command.payload.decode()}"
        client.publish(command.properties.ResponseTopic, payload, qos=1, properties=properties)


def wait_for(what, read, expected):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while (found := read()) != expected:
        assert time.monotonic() < deadline, f"{what}: {found} instead of {expected}"
        time.sleep(0.1)


def for_each(action, chargers):
    with ThreadPoolExecutor(CHARGERS) as pool:
        list(pool.map(action, chargers))


@contextmanager
def reconnecting(chargers):
    """Keeps the chargers reconnecting during the block. Each then visits all nodes once more."""
    stop = Event()

    def roam(share):
        while not stop.is_set():
            for charger in share:
                charger.reconnect()
        for charger in share * len(LISTENERS):
            charger.reconnect()

    with ThreadPoolExecutor() as pool:
        roamers = [pool.submit(roam, chargers[first::3]) for first in range(3)]
        try:
            yield
        finally:
            stop.set()
            for roamer in roamers:
                roamer.result()


def names(chargers):
    return [charger.name for charger in chargers]


def generate_client():
    request = Request(f"http://{ADMINS[0]}/api/v1/openapi.json")
    request.add_header("Authorization", f"Bearer {os.environ['USERS_TOKEN']}")
    with urlopen(request, timeout=TIMEOUT_SECONDS) as response:
        Path("openapi.json").write_bytes(response.read())
    # The generator looks for Ruff on the PATH.
    programs = Path(sys.executable).parent
    command = [programs / "openapi-python-client", "generate", "--path", "openapi.json", "--meta", "none", "--fail-on-warning"]
    subprocess.run(command, env=os.environ | {"PATH": str(programs)}, check=True)
    sys.path.insert(0, os.getcwd())


def change_users(users, operation, *path, **arguments):
    """Makes a change, and waits for nodes that have not confirmed it in time, which happens on a busy machine."""
    change = users.call(operation, *path, **arguments)
    if change.missing:
        versions = lambda: [users.call(get_access, via=node, version=change.version).version for node in users.nodes]
        wait_for("all nodes have the change", lambda: min(versions()) >= change.version, True)
    return change


def provision(users, chargers):
    """Creates a few users one by one, and the others in one import."""
    for charger in chargers[:3]:
        attributes = models.CreateUserBodyAttributes.from_dict(charger.attributes)
        body = models.CreateUserBody(charger.name, attributes=attributes, generate=True)
        charger.password = change_users(users, create_user, body=body).password
    records = [{"name": charger.name, "attributes": charger.attributes, "generate": True} for charger in chargers[3:]]
    imported = change_users(users, import_users, body=models.ImportUsersBody.from_dict({"users": records}))
    for charger in chargers[3:]:
        charger.password = imported.passwords[charger.name]
    assert len({charger.password for charger in chargers}) == len(chargers)
    listed = users.call(list_users, attribute=["site"]).users
    assert [(user.name, user.attributes.to_dict()) for user in listed] == [(it.name, it.attributes) for it in chargers]


def find(clients, **conditions):
    page = clients.call(list_clients, **conditions)
    return None if page.missing else [client.client_id for client in page.clients]


def rotate_passwords(users, clients, chargers):
    def expect_old_passwords(expected):
        listed = lambda: [user.name for user in users.call(list_users, uses_old_password=True).users]
        wait_for("users with the old password", listed, names(expected))

    old = {charger.name: charger.password for charger in chargers}
    new = {}
    with reconnecting(chargers):
        for name in names(chargers[:3]):
            body = models.SetPasswordBody(generate=True, keep_old_seconds=OVERLAP_SECONDS)
            new[name] = change_users(users, set_password, name, body=body).password
        records = [{"name": name, "generate": True} for name in names(chargers[3:])]
        body = models.ImportUsersBody.from_dict({"users": records, "keep_old_seconds": OVERLAP_SECONDS})
        new |= change_users(users, import_users, body=body, replace=True).passwords.to_dict()
        expect_old_passwords(chargers)

        early = chargers[1:-5]
        late = [charger for charger in chargers if charger not in early]
        for charger in early:
            charger.password = new[charger.name]
        expect_old_passwords(late)
    wait_for("clients with the old password", lambda: find(clients, uses_old_password=True), names(late))

    with reconnecting(chargers):
        for charger in late:
            charger.password = new[charger.name]
        expect_old_passwords([])
        body = models.UpdateUserBody(end_old_password=True)
        for_each(lambda charger: change_users(users, update_user, charger.name, body=body), chargers)

    def try_old_password(charger):
        charger.disconnect()
        charger.expect_refusals(old[charger.name], "Bad user name or password")
        charger.connect()

    for_each(try_old_password, late)


def ban_firmware(clients, good, bad):
    conditions = {"property_": [f"fw={BAD_FIRMWARE}"]}
    body = models.BanClientsBody(reason="floods the broker")
    wait_for("clients with the firmware", lambda: find(clients, **conditions), names(bad))

    def preview():
        counts = clients.call(ban_clients, status=428, body=body, **conditions)
        return counts.matched, counts.connected, counts.missing

    wait_for("the preview", preview, (len(bad), len(bad), []))
    assert clients.call(list_bans).bans == []

    def expect_disconnect(charger):
        reason, by_broker = charger.next_event()
        assert by_broker, f"{charger.name}: {reason}"

    with reconnecting(good):
        ban = clients.call(ban_clients, body=body, confirm=True, **conditions)
        counts = lambda: [len(clients.call(list_bans, node=name).bans) for name in ban.missing]
        wait_for("bans of the nodes that have not confirmed in time", counts, [1] * len(ban.missing))
        for_each(expect_disconnect, bad)
        for_each(lambda charger: charger.expect_refusals(charger.password, "Banned"), bad)


def send_commands(commands, chargers):
    def send(charger):
        trace = {"name": "traceparent", "value": f"trace-of-{charger.name}"}
        body = {
            "topic": f"chargers/{charger.name}/commands",
            "payload": "unlock",
            "qos": 1,
            "reply_timeout_ms": TIMEOUT_SECONDS * 1000,
            "user_properties": [trace],
        }
        result = commands.call(publish, body=models.PublishBody.from_dict(body))
        assert result.dropped == 0, (charger.name, result)
        assert result.reply and result.reply.payload == f"{charger.name} did unlock", (charger.name, result)
        properties = [entry.to_dict() for entry in result.reply.user_properties]
        assert properties == [trace, {"name": "fw", "value": charger.firmware}], properties

    for_each(send, chargers)
    refusal = commands.call(publish, status=403, body=models.PublishBody("billing/invoices"))
    assert refusal.code == "forbidden", refusal


def main():
    generate_client()
    users, clients, commands = Service("users"), Service("clients"), Service("publish")
    chargers = [Charger(number) for number in range(CHARGERS)]
    provision(users, chargers)
    for_each(Charger.connect, chargers)
    north = [charger for charger in chargers if charger.attributes["site"] == "north"]
    wait_for("clients of a site", lambda: find(clients, attribute=["site=north"]), names(north))

    rotate_passwords(users, clients, chargers)

    good = [charger for charger in chargers if charger.firmware == GOOD_FIRMWARE]
    bad = [charger for charger in chargers if charger.firmware == BAD_FIRMWARE]
    ban_firmware(clients, good, bad)
    send_commands(commands, good)

    for charger in bad:
        charger.firmware = GOOD_FIRMWARE
    for_each(Charger.connect, bad)
    for _ in LISTENERS:
        for_each(Charger.reconnect, bad)
    send_commands(commands, chargers)
    assert [ban.value for ban in clients.call(list_bans).bans] == [f"property=fw={BAD_FIRMWARE}"]
    for_each(Charger.disconnect, chargers)
    print("ok")


main()

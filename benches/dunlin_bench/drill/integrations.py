"""Failures of databases, web services and plugins."""

import http.server
import pathlib
import re
import signal
import threading
import time
from http import HTTPStatus

from ..brokers import Dunlin, auth_http
from ..connectors.broker import connectors, wait_for_connectors
from ..connectors.targets import Postgres
from ..processes import HOST, ROOT, TIMEOUT, free_port, output, wait_until
from .load import Visitors
from .measure import Drill, Result
from .site import READINGS, Site, wait_for_progress


class WebService:
    """Answers each POST request with `status`."""

    def __init__(self) -> None:
        self.port = free_port()
        self.status = HTTPStatus.OK
        self.requests = 0
        self.start()

    def start(self) -> None:
        service = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                self.rfile.read(int(self.headers.get("content-length", 0)))
                self.send_response(service.status)
                self.send_header("content-length", "0")
                self.end_headers()
                service.requests += 1

            def log_message(self, format: str, *arguments: object) -> None:
                pass

        self.server = http.server.ThreadingHTTPServer((HOST, self.port), Handler)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def stop(self) -> None:
        self.server.shutdown()
        self.server.server_close()


def start_with_connector(site: Site) -> Postgres:
    database = Postgres(site.directory)
    # This kind of shared memory ends with the namespace, even if the drill is killed.
    database.command += ["-c", "dynamic_shared_memory_type=sysv"]
    site.stack.enter_context(database).wait_until_ready()
    connector = {
        "name": "archive",
        "path": "builtin:postgres",
        "topics": [READINGS],
        "grants": database.grants(),
        "config": database.create_for_readings("readings"),
    }
    site.start({"connectors": [connector]})
    wait_for_connectors(site.nodes[0])
    wait_for_rows(database)
    return database


def wait_for_rows(database: Postgres) -> None:
    count = "SELECT count(*) FROM readings"
    before = database.query(count)
    wait_until("the connector writes", lambda: database.query(count) != before, 1)


def stop_database(database: Postgres) -> None:
    # After SIGTERM, PostgreSQL would wait for the connector to disconnect.
    database.child.send_signal(signal.SIGINT)
    database.child.wait(TIMEOUT)


def connector(site: Site) -> Result:
    database = start_with_connector(site)
    drill = Drill(site, "A connector's database is down")
    stop_database(database)
    drill.expect("bridge_disconnected", ["archive"])
    return drill.resolve("Start the database", database.start)


def failover_connector(site: Site) -> Result:
    database = start_with_connector(site)
    [state] = connectors(site.nodes[0])
    node = next(node for node in site.nodes if node.name == state["node"])
    other = next(other for other in site.nodes if other is not node)
    drill = Drill(site, "A connector's database is down, in a failover instance")
    node.kill()
    other.wait_until("the connector works in a failover instance", lambda: has_moved(node, other))
    wait_for_rows(database)
    drill.start = time.time()
    stop_database(database)
    drill.expect("bridge_disconnected", ["archive"])
    return drill.resolve("Start the database and the node", database.start, node.start)


def has_moved(failed: Dunlin, other: Dunlin) -> bool:
    return any(state["node"] != failed.name and state["state"] == "working" for state in connectors(other))


def webhook(site: Site) -> Result:
    service = WebService()
    site.start({"webhooks": [{"name": "app", "url": f"http://{HOST}:{service.port}/", "topics": [READINGS]}]})
    wait_until("the webhook delivers", lambda: service.requests)
    drill = Drill(site, "A webhook is rejected with status 401")
    service.status = HTTPStatus.UNAUTHORIZED
    drill.expect("bridge_disconnected", ["app"])
    return drill.resolve("Let the server accept it", lambda: setattr(service, "status", HTTPStatus.OK))


def login_service(site: Site) -> Result:
    service = WebService()
    ports = site.add_listener("staff", {"access.allow_anonymous": False})
    plugin = {"name": "login", "path": "builtin:auth-http", "listeners": ["staff"], **auth_http(service.port)}
    site.start({"plugins": [plugin]})
    staff = [Visitors(port, rate=0.5) for port in ports]
    others = [Visitors(port, rate=3) for port in site.ports]
    site.load += [*staff, *others]
    wait_for_progress(*site.load)
    drill = Drill(site, "A login service is down, while most logins use another listener")
    service.stop()
    drill.expect("login_unavailable", ["login"])
    wait_for_progress(*others)
    return drill.resolve("Start the service", service.start)


def build_plugin(file: pathlib.Path, deed: str) -> pathlib.Path:
    """Builds the tests' ACL plugin, which misbehaves for topics that start with `ev`, as `deed` selects."""
    host = re.findall(r"^host: (.*)", output("rustc", "-vV").decode(), re.MULTILINE)[0]
    tools = f"{output('rustc', '--print', 'sysroot').decode().strip()}/lib/rustlib/{host}/bin"
    compiler = ["env", f"--chdir={ROOT}", "target/clients/c/python/bin/python", "-B", "-m", "ziglang", "cc"]
    options = ["--target=wasm32-freestanding", "-std=c23", "-Os", "-w", f"-DDEED={deed}"]
    output(*compiler, *options, "-c", "broker/tests/plugins/hostile.c", "-o", f"{file}.o")
    linker = ["env", f"PATH={tools}/gcc-ld", f"{tools}/wasm-component-ld"]
    output(*linker, f"{file}.o", "--no-entry", "-z", "stack-size=16384", "-o", str(file))
    return file


def trapping_plugin(site: Site) -> Result:
    file = build_plugin(site.directory / "acl.wasm", "TRAP")
    corrected = build_plugin(site.directory / "corrected.wasm", "-1")
    ports = site.add_listener("devices", {})
    site.start({"plugins": [{"name": "acl", "path": file, "listeners": ["devices"]}]})
    devices = [Visitors(port, rate=1) for port in ports]
    site.load += devices
    wait_for_progress(*devices)
    drill = Drill(site, "A plugin traps")
    for visitors in devices:
        visitors.topic = "events"
    drill.expect("plugin_failing", ["acl"])
    return drill.resolve("Replace the file", lambda: corrected.replace(file))


SCENARIOS = {
    "connector": connector,
    "failover-connector": failover_connector,
    "webhook": webhook,
    "login-service": login_service,
    "trapping-plugin": trapping_plugin,
}

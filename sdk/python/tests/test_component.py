"""Adapter of the component, with the generated bindings that `../check` puts on the module path.

Each test has its own process, because the adapter changes the interpreter and ends it after an exception.
"""

import json
import subprocess
import sys
from pathlib import Path

import pytest

TRAPPED = 70

PRELUDE = f"""
import os
from wit.exports.dunlin.plugin_v0_1 import acl, auth
from wit.imports.dunlin.plugin_v0_1 import http, log, types
from componentize_py_types import Err
os.abort = lambda: os._exit({TRAPPED})
log.write = lambda level, line: print(level.name, line)
"""
AUTHENTICATE = """
from dunlin._component.auth import Auth, Plugin
Plugin().configure("{}")
print(Auth().authenticate(auth.Request("c", None, None, None, "tcp", None, [], None, b"")))
"""
AUTHORIZE = """
from dunlin._component.acl import Acl, Plugin
Plugin().configure("{}")
question = acl.Question(acl.Action.RECEIVE, "news", types.Qos.EXACTLY_ONCE, False, [])
print(Acl().authorize(types.Client("c", None, [], None, "tcp"), [question]))
"""


def auth_plugin(statement: str) -> str:
    return f"class Plugin(Auth):\n def authenticate(self, request):\n  {statement}\n"


def acl_plugin(statement: str) -> str:
    return f"class Plugin(Acl):\n def authorize(self, client, question):\n  {statement}\n"


def run(project: Path, plugin: str, calls: str, *grants: str) -> tuple[int, str]:
    """Returns the exit status and the output of calls to a plugin."""
    (project / ".build").mkdir()
    (project / ".build/manifest.json").write_text(json.dumps({"grants": grants}))
    (project / "plugin.py").write_text(f"from dunlin import *\n{plugin}")
    command = [sys.executable, "-u", "-c", PRELUDE + calls]
    result = subprocess.run(command, cwd=project, capture_output=True, text=True, timeout=60, check=False)
    return result.returncode, result.stdout + result.stderr


def test_a_grant_keeps_its_restrictions(tmp_path: Path) -> None:
    plugin = auth_plugin("return Grant('a', rules=[], expires_in=0.5, recheck_every=30)")
    plugin += " def resume(self, request, state, data):\n  return Next()\n"
    grant = "Grant(username='a', attributes=[('$recheck', '30')], expires_in=1, rules=[], data=b'')"
    assert run(tmp_path, plugin, AUTHENTICATE) == (0, f"Outcome_Granted(value={grant})\n")


def test_questions_and_answers_are_converted(tmp_path: Path) -> None:
    plugin = acl_plugin("return Answer('deny', ttl=1.5, scope=f'{question.action}/{question.qos}')")
    assert run(tmp_path, plugin, AUTHORIZE) == (0, "[Answer(effect=<Effect.DENY: 1>, ttl_ms=1500, scope='receive/2')]\n")


def test_lazy_imports_work_without_files(tmp_path: Path) -> None:
    # tomllib has a lazy import of its own, for numbers.
    plugin = "lazy from tomllib import loads\nlazy import missing\n" + auth_plugin("return Unavailable(str(loads('a = 1.5')))")
    assert run(tmp_path, plugin, AUTHENTICATE) == (0, "Outcome_Denied(value=Denial_Unavailable(value=\"{'a': 1.5}\"))\n")


@pytest.mark.parametrize(
    ("plugin", "calls", "line"),
    [
        (auth_plugin("return True"), AUTHENTICATE, "Next or Continue, not bool"),
        (auth_plugin("return Grant"), AUTHENTICATE, "must return an instance of Grant"),
        (auth_plugin("return Grant('a', recheck_every=30)"), AUTHENTICATE, "`recheck_every` needs the method `resume`"),
        (auth_plugin("return Continue(b'')"), AUTHENTICATE, "`Continue` needs the method `resume`"),
        (auth_plugin("raise SystemExit(0)"), AUTHENTICATE, "ERROR uncaught SystemExit: 0;"),
        (auth_plugin("raise ValueError('a') from KeyError('b')"), AUTHENTICATE, "ERROR caused by KeyError: 'b'"),
        (auth_plugin("import wave"), AUTHENTICATE, "import it at the top of plugin.py"),
        (acl_plugin("return 'allow'"), AUTHORIZE, "must return an instance of Answer, not str"),
        (acl_plugin("1 / 0"), AUTHORIZE, "plugin.py:4 in authorize"),
    ],
)
def test_faults_are_logged_and_trap(tmp_path: Path, plugin: str, calls: str, line: str) -> None:
    status, output = run(tmp_path, plugin, calls)
    assert status == TRAPPED
    assert line in output


@pytest.mark.parametrize(
    ("plugin", "message"),
    [
        ("from dunlin import http\n" + auth_plugin("pass"), 'add "http" to `grants` in plugin.json'),
        ("lazy from dunlin import http\n" + auth_plugin("pass"), 'add "http" to `grants` in plugin.json'),
        ("import dunlin.crypto\n" + auth_plugin("pass"), 'add "crypto" to `grants` in plugin.json'),
        (acl_plugin("pass"), "must define `class Plugin(dunlin.Auth)`"),
        ("class Plugin(Auth): pass", "must define the method `authenticate`"),
        (auth_plugin("pass") + " def __init__(self): raise ConfigError('no url')", "Err: no url"),
    ],
)
def test_unusable_plugins_do_not_start(tmp_path: Path, plugin: str, message: str) -> None:
    status, output = run(tmp_path, plugin, AUTHENTICATE)
    assert status == 1
    assert message in output.splitlines()[-1]


@pytest.mark.parametrize(
    ("error", "message"),
    [("NotGranted('a')", "not-granted: a"), ("TimedOut()", "timed-out"), ("Failed('b')", "failed: b")],
)
def test_http_errors_keep_their_kind(tmp_path: Path, error: str, message: str) -> None:
    plugin = "from dunlin import http\n" + auth_plugin("http.get('http://127.0.0.1:8080')")
    broker = f"def send(request): raise Err(http.Error_{error})\nhttp.send = send\n"
    _, output = run(tmp_path, plugin, broker + AUTHENTICATE, "http")
    assert output.startswith(f"ERROR uncaught HttpError: {message};")

"""Uncaught exceptions of the plugin.

Tracebacks are formatted here, because the module `traceback` looks for source files, and is too slow for the deadline of
an ACL call.
"""

import functools
import os
import traceback
from collections.abc import Callable

from .. import _log

MAX_MESSAGE_CHARACTERS = 1000
MAX_FRAMES = 20
MAX_CHAINED_EXCEPTIONS = 4


def traps[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Makes a function log any exception and then trap. The broker fails the call, and replaces the instance."""

    @functools.wraps(function)
    def guarded(*args: P.args, **kwargs: P.kwargs) -> T:
        try:
            return function(*args, **kwargs)
        except BaseException as error:  # noqa: BLE001
            try:
                report(error)
            finally:
                os.abort()

    return guarded


def report(error: BaseException) -> None:
    """Logs an exception and its causes, each with its traceback in one line."""
    prefix = "uncaught"
    for _ in range(MAX_CHAINED_EXCEPTIONS):
        _log.write("error", f"{prefix} {summary(error)}; traceback, most recent call first: {_frames(error)}")
        cause = error.__cause__ if error.__suppress_context__ else error.__context__
        if cause is None:
            return
        error = cause
        prefix = "caused by"


def summary(error: BaseException) -> str:
    """Returns the type and the message of an exception."""
    message = str(error)[:MAX_MESSAGE_CHARACTERS]
    text = f"{type(error).__name__}: {message}" if message else type(error).__name__
    if isinstance(error, ModuleNotFoundError):
        return f"{text} (plugins cannot load modules while they run; import it at the top of plugin.py)"
    return text


def _frames(error: BaseException) -> str:
    frames = list(traceback.walk_tb(error.__traceback__))[-MAX_FRAMES:]
    return ", ".join(f"{_file(frame.f_code.co_filename)}:{line} in {frame.f_code.co_name}" for frame, line in reversed(frames))


def _file(path: str) -> str:
    # The build mounts each directory of the module path under a number, as in `/0/plugin.py`.
    mount, _, rest = path.removeprefix("/").partition("/")
    return rest if mount.isdigit() else path

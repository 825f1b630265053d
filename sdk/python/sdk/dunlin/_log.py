"""Connection of the module `logging` to the broker's log."""

import logging
import sys

from . import _host

MAX_LINE_CHARACTERS = 4096


class Handler(logging.Handler):
    """Writes each record as one entry of the broker's log."""

    def emit(self, record: logging.LogRecord) -> None:
        try:
            text = self.format(record)
        except Exception:  # noqa: BLE001
            # Like the standard handlers, this one doesn't fail its caller because of a wrong format string.
            self.handleError(record)
            return
        write(_level(record.levelno), text)


def write(level: _host.Level, line: str) -> None:
    """Logs a line. The top level of modules runs during the build, where lines go to standard error."""
    # The broker would fail the call for a huge line, or for a lone surrogate.
    line = line[:MAX_LINE_CHARACTERS].encode(errors="backslashreplace").decode()
    if _host.installed is None:
        print(line, file=sys.stderr)
    else:
        _host.installed.log(level, line)


def _level(number: int) -> _host.Level:
    if number >= logging.ERROR:
        return "error"
    if number >= logging.WARNING:
        return "warn"
    if number >= logging.INFO:
        return "info"
    return "debug"

"""Options, signals and builds of the commands."""

import argparse
import os
import resource
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from types import ModuleType

from .processes import ROOT, Failure

RELEASE = ROOT / "target" / "release"
FORMATTER = argparse.RawDescriptionHelpFormatter


def run(main: Callable[[], bool]) -> None:
    """Runs a command, which returns whether it has passed, and exits."""
    # An exception stops the processes that were started. Signals that `nohup` ignores stay ignored.
    for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGINT):
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, lambda received, _: sys.exit(128 + received))
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    try:
        sys.exit(0 if main() else 1)
    except (Failure, OSError) as failure:
        sys.exit(f"FAILED: {failure}")


def parser(description: str | None, epilog: str | None = None) -> argparse.ArgumentParser:
    return argparse.ArgumentParser(description=description, epilog=epilog, formatter_class=FORMATTER)


def parts(parent: argparse.ArgumentParser, *modules: ModuleType) -> Iterator[tuple[str, argparse.ArgumentParser]]:
    """Adds a subcommand for each module, which has `add_options` and `run`. Yields it for the common options."""
    commands = parent.add_subparsers(required=True)
    for module in modules:
        name, text = module.__name__.rpartition(".")[2], str(module.__doc__)
        part = commands.add_parser(name, help=text.splitlines()[0], description=text, formatter_class=FORMATTER)
        yield name, part
        module.add_options(part)
        part.set_defaults(run=module.run, part=name)


def program(text: str) -> str:
    """Parses an option that names a program."""
    path = shutil.which(text)
    if path is None:
        raise argparse.ArgumentTypeError(f"{text} is not an executable file")
    return os.path.abspath(path)


def build(*packages: str) -> None:
    subprocess.run(["cargo", "build", "--release", *(f"--package={it}" for it in packages)], cwd=ROOT, check=True)

"""Contents of the snapshot from which instances start."""

import contextlib
import gc
import importlib
import logging
import sys
from importlib.machinery import PathFinder

from .. import _host, _log
from .host import Broker
from .manifest import GRANTS

# Modules that the standard library imports on first use, when there are no files any more.
LAZY_MODULES = (
    "_strptime",
    "ast",
    "base64",
    "copy",
    "heapq",
    "json",
    "linecache",
    "tokenize",
    "traceback",
    "unicodedata",
    "warnings",
    "encodings.ascii",
    "encodings.cp1252",
    "encodings.idna",
    "encodings.latin_1",
    "encodings.punycode",
    "encodings.raw_unicode_escape",
    "encodings.unicode_escape",
    "encodings.utf_8_sig",
    "encodings.utf_16",
    "encodings.utf_16_be",
    "encodings.utf_16_le",
    "encodings.utf_32",
    "encodings.utf_32_be",
    "encodings.utf_32_le",
)


def load[T](base: type[T]) -> type[T]:
    """Imports the plugin during the build, and returns its class."""
    root = logging.getLogger()
    root.addHandler(_log.Handler())
    root.setLevel(logging.INFO)
    for name in LAZY_MODULES:
        importlib.import_module(name)

    plugin = getattr(importlib.import_module("plugin"), "Plugin", None)
    if not (isinstance(plugin, type) and issubclass(plugin, base)):
        raise TypeError(f"plugin.py must define `class Plugin(dunlin.{base.__name__})`, to match `kind` in plugin.json")
    missing = getattr(plugin, "__abstractmethods__", ())
    if missing:
        raise TypeError(f"the class `Plugin` in plugin.py must define the method `{min(missing)}`")
    _load_lazy_imports()
    for grant in ("crypto", "http"):
        if f"dunlin.{grant}" in sys.modules and grant not in GRANTS:
            raise RuntimeError(f'the plugin imports dunlin.{grant}; add "{grant}" to `grants` in plugin.json')

    # Otherwise, garbage collection would visit the whole snapshot within the deadline of a call, and each instance would
    # need its own copy of the visited pages.
    gc.collect()
    gc.freeze()
    return plugin


def start() -> None:
    """Connects a new instance to the broker. componentize-py has already given `random` a new seed."""
    _host.installed = Broker()
    # Without this finder, importing a module that isn't in the snapshot fails at once with ModuleNotFoundError.
    sys.meta_path = [finder for finder in sys.meta_path if finder is not PathFinder]


def _load_lazy_imports() -> None:
    """Loads the modules of all `lazy import` statements, also those of libraries, while their files still exist."""
    tried: set[str] = set()
    # These modules can have lazy imports of their own.
    while pending := sys.lazy_modules - tried:
        tried |= pending
        for name in sorted(pending):
            # For `lazy from a import b`, the set also has `a.b`, which need not be a module. Others are optional.
            with contextlib.suppress(ImportError):
                importlib.import_module(name)

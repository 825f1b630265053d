"""Functions that every plugin exports."""

import json

from componentize_py_types import Err

from ..errors import ConfigError
from . import faults, manifest, snapshot


class Lifecycle[T]:
    """Implementation of the interface `plugin`, which owns the object of the author's class."""

    instance: T

    def __init__(self, base: type[T]) -> None:
        self._create = snapshot.load(base)

    def describe(self) -> str:
        return manifest.TEXT

    def configure(self, config: str) -> None:
        refusal = self._configure(config)
        if refusal is not None:
            raise Err(refusal)

    @faults.traps
    def _configure(self, config: str) -> str | None:
        snapshot.start()
        try:
            self.instance = self._create(**json.loads(config))
        except ConfigError as error:
            return str(error)
        except Exception as error:  # noqa: BLE001
            # Unlike a trap, a refusal also shows the message to the operator who deploys the plugin.
            faults.report(error)
            return faults.summary(error)
        return None

"""The options of `flo worker`, and how they reach its processes."""

import json
import os
import sys
from dataclasses import asdict, dataclass
from typing import NamedTuple

from flo.cli.common.credentials import Credentials, TlsFiles
from flo.cli.common.settings import Settings

_VARIABLE = "_FLO_WORKER"
"""It has the API key, which other users could read in a command line."""


@dataclass(frozen=True, slots=True)
class WorkerOptions:
    target: str
    worker_id: str
    concurrency: int
    labels: dict[str, object]
    log_level: str
    processes: int
    max_runs: int | None
    max_memory: int | None
    grace: int | None
    """In milliseconds."""
    reload: bool
    has_unique_id: bool = False
    """`worker_id` is random, so no other worker has it."""


class ProcessConfig(NamedTuple):
    """All that a process gets from its supervisor at the start."""

    settings: Settings
    options: WorkerOptions
    state: int | str
    """The address of the shared memory."""
    supervisor: int

    def environment(self) -> dict[str, str]:
        fields = asdict(self.settings), asdict(self.options), self.state, self.supervisor, sys.argv
        return {**os.environ, _VARIABLE: json.dumps(fields)}


def take_assignment() -> ProcessConfig:
    """That of this process. The app then sees the supervisor's environment and `sys.argv`."""
    settings, options, state, supervisor, sys.argv[:] = json.loads(os.environ.pop(_VARIABLE))
    credentials = settings["credentials"]
    credentials["tls"] = credentials["tls"] and TlsFiles(**credentials["tls"])
    settings["credentials"] = Credentials(**credentials)
    return ProcessConfig(Settings(**settings), WorkerOptions(**options), state, supervisor)

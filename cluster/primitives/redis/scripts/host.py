"""What the commands that run scripts may ask of the request in which they run."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Command, Words
    from cluster.primitives.redis.database import Database
    from cluster.primitives.redis.scripts.stopwatch import Stopwatch


class Script(Protocol):
    """A script with its keys and arguments."""

    def run(self, call: CommandCallback, watch: Stopwatch) -> bytes:
        """Returns the reply, also for an error of the script. Raises `TooMuchError` at a limit,
        such as that of `watch`, and whatever `call` raises."""
        ...


class CommandCallback(Protocol):
    def __call__(self, words: Words, resp3: bool) -> bytes:
        """Runs `redis.call`. Returns the reply, also for an error. The script must not catch what
        this raises."""
        ...


class ScriptHost(Protocol):
    def run(self, db: Database, script: Script, *, may_write: bool) -> bytes:
        """Runs a script, and returns its reply."""
        ...

    def run_effect(self, db: Database, words: Words) -> bytes:
        """Runs a command that writes, which may be an internal one, as an effect of the request."""
        ...

    def record(self, db: Database, row: Command, words: Words) -> bytes:
        """Runs a command that writes, and notes it if it has changed anything."""
        ...

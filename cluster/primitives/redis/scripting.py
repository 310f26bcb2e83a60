"""What the commands that run scripts may ask of the request in which they run."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Command, Words
    from cluster.primitives.redis.database import Database

SURE_SECONDS: Final = 0.1
ELAPSED_SECONDS_MAX: Final = 0.45
"""A script, or all of a transaction, may use so much processor time in any case, and more only
until so much time has passed. On a busy machine it would else cause an election, be sent to the
next leader, and cause another."""


class Script(Protocol):
    """A script with its keys and arguments."""

    def run(self, call: Call, seconds: float) -> bytes:
        """Returns the reply, also for an error of the script. Raises `TooMuchError` at a limit,
        such as `seconds` of this thread's processor time, and whatever `call` raises."""
        ...


class Call(Protocol):
    def __call__(self, words: Words, resp3: bool) -> bytes:
        """Runs `redis.call`. Returns the reply, also for an error. The script must not catch what
        this raises."""
        ...


class Scripting(Protocol):
    def run(self, db: Database, script: Script, *, may_write: bool) -> bytes:
        """Runs a script, and returns its reply."""
        ...

    def run_effect(self, db: Database, words: Words) -> bytes:
        """Runs a command that writes, which may be an internal one, as an effect of the request."""
        ...

    def record(self, db: Database, row: Command, words: Words) -> bytes:
        """Runs a command that writes, and notes it if it has changed anything."""
        ...

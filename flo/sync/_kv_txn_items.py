"""`txn.items`, which reaches the client's thread once for the whole range."""

from collections.abc import Iterator

from flo.sync._runner import Runner, Work
from flo.types import MGetEntry


def items(runner: Runner, read: Work[list[MGetEntry]]) -> Iterator[MGetEntry]:
    return iter(runner.run(read))

"""Releases of the program: a former one, the present one, and a next one with one more level.

One command has another effect from that level on. So replicas differ at the end if one of them
applies an entry by the rules of the wrong level.
"""

from collections.abc import Sequence
from struct import Struct
from typing import NamedTuple

from cluster.levels import LEVELS, MEMBERS, Level
from cluster.primitives.context import Context
from cluster.primitives.kv.layouts import INCR
from cluster.primitives.table import RULES
from cluster.state.checksum import seal, unseal
from cluster.state.commands import Result
from cluster.state.machine import OperationHandlers
from cluster.state.store import Table

_KEY = b"simulated"
_COUNT = Struct("<Q")

NEXT_LEVEL = Level(LEVELS[-1].number + 1, "of the simulation", "Changes of counters are counted.")


class Release(NamedTuple):
    """What a release supports."""

    levels: Sequence[Level]
    rules: OperationHandlers

    @property
    def newest_level(self) -> int:
        return self.levels[-1].number


def counts_changes(context: Context) -> bool:
    """The level check, which an ablation switches off."""
    return context.level >= NEXT_LEVEL.number


def _incr(context: Context, command: tuple[object, ...]) -> Result:
    if counts_changes(context):
        row = context.txn.get(Table.META, _KEY)
        count = 0 if row is None else _COUNT.unpack(unseal(Table.META, _KEY, row))[0]
        context.txn.put(Table.META, _KEY, seal(_KEY, _COUNT.pack(count + 1)))
    return RULES.handlers[INCR](context, command)


FORMER = Release([each for each in LEVELS if each.number < MEMBERS], RULES)
"""It cannot change members."""
PRESENT = Release(LEVELS, RULES)
NEXT = Release((*LEVELS, NEXT_LEVEL), RULES._replace(handlers={**RULES.handlers, INCR: _incr}))

"""Expands results that the state machine keeps in a short form into full responses."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.primitives.table import COMMANDS
from cluster.state.commands import STATUS_AT

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.partition.replica import Replica
    from cluster.primitives.operation import Expansion
    from cluster.state.commands import Result

EXPANSIONS: dict[object, Expansion] = {
    code: each.expand for code, each in COMMANDS.items() if each.expand is not None
}
"""The functions that build a full client response from the compact result that the state machine
stores, by command code. Only successful results are expanded.

The result stored for a sequence number may belong to another command; an expansion returns such a
result unchanged.
"""


def expand_all(
    replica: Replica, expansions: Sequence[Expansion | None] | None, results: list[Result]
) -> list[Result]:
    """Builds the client responses for an applied entry. Some results hold only references, such as
    the sequence numbers of leased messages; their content is read from the state here."""
    if expansions is None:
        return results
    with replica.view(whole=False) as (txn, _):
        return [
            expand(txn, result) if expand and result[STATUS_AT] == 0 else result
            for expand, result in zip(expansions, results, strict=True)
        ]

"""Checks the pages of a state before it is used, as far as a quick start allows."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from cluster.state.errors import CorruptState
from cluster.state.store import Table
from cluster.storage.lmdb_trees import END, NAMES, check_counts
from cluster.storage.verified_table import DamagedRange

if TYPE_CHECKING:
    from cluster.storage.lmdb_pages import BTreeRecord
    from cluster.storage.lmdb_trees import TreeWalker

_log = logging.getLogger(__name__)

NODE_BUDGET: Final = 2_000_000
"""The budget of the page check at startup, for all states of a node. A row or a child pointer costs
1, about half a microsecond."""
_PAGE_COST: Final = 32
_LOG_EVERY_LEAVES: Final = 1 << 18


def check_pages(walk: TreeWalker, budget: int | None) -> list[DamagedRange]:
    """Checks the B-tree pages of a state file. Returns the key ranges of damaged leaves, and raises
    `CorruptState` for other damage.

    `budget` limits the work. Small tables come first; of a table that exceeds the remaining budget,
    only the branches or the root are checked. With None everything is read, large values too.
    """
    trees = walk.tables()
    costs = [(_cost(trees[name]), at) for at, name in enumerate(NAMES) if name in trees]
    left = sum(cost for cost, _ in costs) if budget is None else budget
    damaged: list[DamagedRange] = []
    for cost, at in sorted(costs):
        table, tree = Table(at), trees[NAMES[at]]
        try:
            if cost <= left:
                left -= cost
                damaged += _check_leaves(walk, table, tree, reads_values=budget is None)
            elif 2 * tree.leaves <= left:
                left -= 2 * tree.leaves
                for _ in walk.places(tree, None):
                    pass
            else:
                next(walk.places(tree, None), None)
        except CorruptState as error:
            raise CorruptState(f"table {table.name}: {error}") from error
    walk.check_free_list(list(trees.values()))
    return damaged


def _cost(tree: BTreeRecord) -> int:
    return tree.rows + _PAGE_COST * (tree.leaves + tree.overflows)


def _check_leaves(
    walk: TreeWalker, table: Table, tree: BTreeRecord, *, reads_values: bool
) -> list[DamagedRange]:
    """Checks a table's leaves, and returns the damaged key ranges. Each includes two rows on either
    side, so that no cursor steps into a damaged leaf."""
    damaged: list[DamagedRange] = []
    before, lacking, rows = [b"", b""], 0, 0
    overflow_count = 0
    for count, (number, low, high) in enumerate(walk.places(tree, None), 1):
        if count % _LOG_EVERY_LEAVES == 0:
            _log.info("table %s: %d of %d pages are checked", table.name, count, tree.leaves)
        try:
            leaf = walk.leaf(number, low, high)
            overflows = walk.overflows(leaf)
            for position in leaf.large if reads_values else ():
                walk.file.value(leaf, position)
        except CorruptState as error:
            if not lacking:
                damaged.append(DamagedRange(table, before[0], END, str(error)))
            lacking = 2
            continue
        overflow_count += len(overflows)
        for each in overflows:
            walk.use(each)
        keys = leaf.keys
        if 0 < lacking <= len(keys):
            damaged[-1] = damaged[-1]._replace(high=keys[lacking - 1] + b"\x00")
        before, lacking = [*before, *keys[-2:]][-2:], max(0, lacking - len(keys))
        rows += len(keys)
    if not damaged:
        check_counts(tree, rows, overflow_count)
    return damaged

"""Sorts long lists in steps: one call of `sorted` would not let the node rest."""

from __future__ import annotations

from heapq import merge
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.redis.database import Database

RUN_MAX: Final = 4096


def order_of(
    db: Database, weights: Sequence[float | bytes | tuple[float, bytes]], *, back: bool
) -> list[int]:
    """The indexes of weights of one type, sorted by them. Equal ones keep their order."""
    indexes, weight_of = range(len(weights)), weights.__getitem__
    runs: list[list[int]] = []
    for at in indexes[::RUN_MAX]:
        runs.append(sorted(indexes[at : at + RUN_MAX], key=weight_of, reverse=back))
        db.step(len(runs[-1]))
    if len(runs) == 1:
        return runs[0]
    merged = iter(merge(*runs, key=weight_of, reverse=back))
    return [next(merged) for _ in db.each(indexes)]

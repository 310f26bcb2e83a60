"""Shows an export the elements of unconfirmed pops, as if they had returned to their keys.

They may still return in the exported cluster, so a copy without them could lose work.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from cluster.primitives.context import Context
from cluster.primitives.redis import unconfirmed, unconfirmed_rows
from cluster.state.overlay import Overlay
from flo.wire.messages.export import KEYS, SECTIONS

if TYPE_CHECKING:
    from cluster.primitives.transfer.export import ExportScope
    from cluster.primitives.view import ReadView
    from flo.wire.messages.export import Place

_UNUSED = 1 << 60
"""Above every id and revision of a partition."""
_POP_STEPS = 8


def with_returned_pops(
    view: ReadView, scope: ExportScope, after: Place, last: Place | None
) -> Overlay | None:
    """The state in which the pops of a page's keys have returned; None if there are none. Without
    them, the page begins behind `after` and ends at `last`. With them it ends no later."""
    start = _key_of(after) if after else b""
    if start is None:
        return None
    end = None if last is None else _key_of(last)
    found: list[tuple[bytes, bytes]] = []
    for holder, pop_id, pop in unconfirmed_rows.scan(view.txn):
        view.yield_points.step(_POP_STEPS)
        full = unconfirmed.full_key_of(pop)
        if full.startswith(scope.head) and start <= full and (end is None or full <= end):
            found.append((pop_id, holder))
    if not found:
        return None
    context = Context()
    context.yield_points = view.yield_points
    context.txn = changes = Overlay(view.txn, view.yield_points)
    context.stamp_ms, context.level = view.stamp_ms, view.level
    context.revision = context.last_id = _UNUSED
    context.one_revision = context.is_sweeping = True
    for pop_id, holder in sorted(found, reverse=True):
        view.yield_points.step(_POP_STEPS)
        unconfirmed.give_back(context, holder, pop_id)
    return changes


def _key_of(place: Place) -> bytes | None:
    """The full key; None for a place behind all keys."""
    if SECTIONS[cast(int, place[0])] != KEYS:
        return None
    return b"\x00".join(cast("tuple[bytes, bytes]", place[1:3]))

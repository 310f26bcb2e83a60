"""The read that exports a partition."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from cluster.primitives.transfer.export import ExportScope, export_rows
from cluster.primitives.transfer.export_pops import with_returned_pops
from flo.wire.admin.export import pack_place, pack_rows, unpack_place
from flo.wire.messages.export import (
    COLLECTION_EXPIRY_AT,
    ELEMENT_KINDS,
    KEY_EXPIRY_AT,
    ROW_KIND_AT,
    ExportRowKind,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.view import ReadView, Result

EXPORT = 0xF005

_EXPIRES_AT: dict[object, int] = {
    ExportRowKind.KEY: KEY_EXPIRY_AT,
    **dict.fromkeys(ELEMENT_KINDS, COLLECTION_EXPIRY_AT),
}
"""Index of the expiry time in the rows that have one."""


def export(view: ReadView, args: Sequence[object]) -> Result:
    """`(0, rows, place)`, both packed; the place is None at the end."""
    namespace, prefix, packed, max_bytes = cast("tuple[bytes, bytes, bytes, int]", tuple(args))
    scope, after = ExportScope(namespace or None, prefix), unpack_place(packed)
    rows, last = export_rows(view.txn, view.stamp_ms, scope, after, max_bytes=max_bytes)
    returned = with_returned_pops(view, scope, after, last)
    if returned is not None:
        rows, last = export_rows(returned, view.stamp_ms, scope, after, max_bytes=max_bytes)
    for row in rows:
        if row[ROW_KIND_AT] in _EXPIRES_AT:
            view.check_time(cast(int, row[_EXPIRES_AT[row[ROW_KIND_AT]]]))
        elif row[ROW_KIND_AT] != ExportRowKind.VERSION:
            view.check_timers()
            break
    return 0, pack_rows(rows), None if last is None else pack_place(last)

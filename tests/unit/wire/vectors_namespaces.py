"""What the vectors of namespaces say in our own types."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from flo.wire import Done
from flo.wire.messages.kv import NamespaceEntry, NamespaceList, NamespacePage, NamespaceSet
from tests.unit.wire.vector_files import as_bytes, as_dict, as_integer, as_list

if TYPE_CHECKING:
    from collections.abc import Callable

    from flo.wire import Body, Refusal, Result
    from tests.unit.wire.vector_files import Json, Vector


def _list(vector: Vector) -> Body:
    args = vector.args
    limit = as_integer(args, "limit") or 0
    return NamespaceList(as_integer(args, "partition") or 0, limit, as_bytes(args.get("after")))


def _set(vector: Vector) -> Body:
    args = vector.args
    partition, nbytes = as_integer(args, "partition"), as_integer(args, "history_bytes")
    return NamespaceSet(partition or 0, as_bytes(args["namespace"]), nbytes or 0)


def _page(_vector: Vector, ok: Json) -> Result | Refusal:
    fields = as_dict(ok)
    entries = [as_list(each) for each in as_list(fields["entries"])]
    return NamespacePage(
        as_integer(fields, "default"),
        tuple(NamespaceEntry(as_bytes(name), cast("int | None", most)) for name, most in entries),
        fields["more"] is True,
    )


REQUESTS: dict[str, Callable[[Vector], Body]] = {"namespace.list": _list, "namespace.set": _set}
RESULTS: dict[str, Callable[[Vector, Json], Result | Refusal]] = {
    "namespace.list": _page,
    "namespace.set": lambda _vector, _ok: Done(),
}

"""What the vectors of exports say in our own types."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from flo.wire.messages.export import ExportPage, ExportRead, ImportRows, ImportRowsResult
from tests.unit.wire.vector_files import as_bytes, as_dict, as_integer, as_list

if TYPE_CHECKING:
    from collections.abc import Callable

    from flo.wire import Body, Refusal, Result
    from flo.wire.messages.export import Place
    from tests.unit.wire.vector_files import Json, Vector


def _place(given: Json) -> Place:
    return tuple(each if isinstance(each, int) else as_bytes(each) for each in as_list(given))


def _request(vector: Vector) -> Body:
    args = vector.args
    namespace = args.get("export_namespace")
    return ExportRead(
        as_integer(args, "partition") or 0,
        as_integer(args, "max_bytes") or 0,
        None if namespace is None else as_bytes(namespace),
        as_bytes(args.get("prefix")),
        _place(args.get("after", [])),
    )


def _import(vector: Vector) -> Body:
    args = vector.args
    rows = [as_list(each) for each in as_list(args["rows"])]
    numbers = [as_integer(args, name) or 0 for name in ("partition", "source", "flags")]
    numbered = tuple((cast("int", number), _place(row)) for number, row in rows)
    return ImportRows(numbers[0], numbers[1], numbers[2], numbered)


def _imported(_vector: Vector, ok: Json) -> Result | Refusal:
    fields = as_dict(ok)
    return ImportRowsResult(as_bytes(fields["outcomes"]), fields["more"] is True)


def _result(_vector: Vector, ok: Json) -> Result | Refusal:
    fields = as_dict(ok)
    after = fields["next_after"]
    return ExportPage(as_bytes(fields["rows"]), None if after is None else _place(after))


REQUESTS: dict[str, Callable[[Vector], Body]] = {
    "cluster.export": _request,
    "cluster.import": _import,
}
RESULTS: dict[str, Callable[[Vector, Json], Result | Refusal]] = {
    "cluster.export": _result,
    "cluster.import": _imported,
}

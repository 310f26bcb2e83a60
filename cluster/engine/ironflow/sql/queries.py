"""Reads the rows of a store, on a connection of its own that cannot write. It runs in a thread."""

import sqlite3
from base64 import b64encode
from contextlib import closing
from math import isfinite
from pathlib import Path
from typing import NamedTuple

from cluster.engine.ironflow.calls import Message
from cluster.engine.ironflow.sql.program import about, table_of
from cluster.engine.ironflow.sql.sandbox import READ, Sandbox, is_damage
from cluster.engine.ironflow.sql.statements import SqlError, Value, clause_of
from cluster.engine.ironflow.sql.store import StoreMetadata, mark_in

ROWS = 100
ROWS_MAX = 10_000
VALUES_MAX = 150_000
ANSWER_BYTES_MAX = 4 << 20
QUERY_S = 5.0
"""Processor time."""


class Query(NamedTuple):
    where: str
    order_by: str
    limit: int
    offset: int


def query_of(request: Message) -> Query:
    """Raises SqlError."""
    limit, offset = request.get("limit") or ROWS, request.get("offset", 0)
    if not 0 < limit <= ROWS_MAX:
        raise SqlError(f"invalid limit {limit}: use 1 to {ROWS_MAX}, and page with offset")
    if offset < 0:
        raise SqlError(f"invalid offset {offset}: expected 0 or more")
    with about("where"):
        where = clause_of(request.get("where", ""))
    with about("order_by"):
        return Query(where, clause_of(request.get("order_by", "")), limit, offset)


def answer(box: Sandbox, path: Path, least: StoreMetadata, query: Query) -> Message | None:
    """None if the file is missing, damaged, or has not come as far as `least`. Raises SqlError."""
    with closing(box):
        try:
            box.open(f"{path.as_uri()}?mode=ro")
            box.db.execute("BEGIN")
            mark = mark_in(box.db)
            if mark is None or not mark.is_like(least) or mark.position < least.position:
                return None
            return _read(box, table_of(mark.name), query)
        except sqlite3.Error as error:
            if is_damage(error) or not path.exists():
                return None
            raise


def _read(box: Sandbox, table: str, query: Query) -> Message:
    columns = box.db.execute("SELECT name, upper(type) FROM pragma_table_xinfo(?)", [table])
    names, kinds = zip(*columns, strict=True)
    source = f"{table} WHERE ({query.where})" if query.where else table
    order = f"ORDER BY {query.order_by}" if query.order_by else ""
    rows, size = [], 0
    with about("the query"), box.confined(READ, QUERY_S):
        sql = f"SELECT * FROM {source} {order} LIMIT ? OFFSET ?"
        with closing(box.run(sql, (query.limit, query.offset))) as found:
            for row in found:
                typed = list(map(_typed, row, kinds))
                texts = list(map(_text, typed))
                rows.append({"values": texts, "typed_values": typed})
                size += len("".join(texts).encode())
                if size > ANSWER_BYTES_MAX or len(rows) * len(names) > VALUES_MAX:
                    raise SqlError(
                        f"the query result exceeds {ANSWER_BYTES_MAX} bytes or {VALUES_MAX} "
                        f"values: use a limit below {len(rows)}, and page with offset"
                    )
        total = query.offset + len(rows)
        if len(rows) == query.limit or (query.offset and not rows):
            (total,) = box.run(f"SELECT count(*) FROM {source}").fetchone()
    return {"columns": list(names), "rows": rows, "total_count": total}


def _typed(value: Value, kind: str) -> object:
    """What a double cannot hold exactly, or should not, is text."""
    if isinstance(value, bytes):
        return b64encode(value).decode()
    if value is None or isinstance(value, str):
        return value
    if kind.startswith("BOOL") and value in (0, 1):
        return bool(value)
    is_exact = abs(value) <= 1 << 53 if isinstance(value, int) else isfinite(value)
    return value if is_exact and not kind.startswith(("NUMERIC", "DECIMAL")) else str(value)


def _text(typed: object) -> str:
    if isinstance(typed, bool):
        return "true" if typed else "false"
    if isinstance(typed, float):
        return repr(typed).removesuffix(".0")
    return "" if typed is None else str(typed)

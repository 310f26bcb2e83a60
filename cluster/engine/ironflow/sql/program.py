"""The tables and handlers of a definition, checked and ready to run."""

import re
from collections.abc import Generator
from contextlib import closing, contextmanager
from functools import lru_cache

from cluster.engine.ironflow.sql.functions import NO_CLOCK
from cluster.engine.ironflow.sql.sandbox import CHANGE, DEFINE, PREFIX, READ, Sandbox
from cluster.engine.ironflow.sql.statements import SqlError, Statement, statements_of
from flo.functions._sourcing.projection_rows import ProjectionDefinition
from flo.functions._store.event_records import event_name, fits

HANDLERS_MAX = 256
SCHEMA_STATEMENTS_MAX = 64
_CHECK_S = 2.0
_NAMES_MAX = 1024
_VERBS = ("INSERT", "UPDATE", "DELETE", "REPLACE", "WITH")
_reads_clock = re.compile(
    r"\b(?:(?:date|time|datetime|julianday|unixepoch) *\(|strftime *\( *'[^']{0,80}' *,?)"
    r" *+(?:'now'|\))",
    re.IGNORECASE,
).search
"""For an early word. What this misses is refused when it runs."""
_DEFAULTS = """
    SELECT dflt_value FROM sqlite_master AS tables, pragma_table_xinfo(tables.name)
    WHERE tables.type = 'table' AND dflt_value LIKE '%(%'
"""


def table_of(name: str) -> str:
    """That which queries of a projection read."""
    return PREFIX + re.sub(r"\W", "_", name, flags=re.ASCII).lower()


@contextmanager
def about(what: str) -> Generator[None]:
    try:
        yield
    except SqlError as error:
        raise SqlError(f"{what}: {error!s:.500}") from None


class CompiledProjection:
    """Raises SqlError and ValidationError."""

    def __init__(self, definition: ProjectionDefinition) -> None:
        self.table = table_of(definition.name)
        with about("table_sql"):
            self._schema = _statements(definition.table_sql, ("CREATE",))
            if len(self._schema) > SCHEMA_STATEMENTS_MAX:
                raise SqlError(
                    f"too many SQL statements: at most {SCHEMA_STATEMENTS_MAX} statements are "
                    "allowed"
                )
        given = definition.handlers or {}
        if len(given) > HANDLERS_MAX:
            raise SqlError(f"event_handlers has {len(given)} items: at most {HANDLERS_MAX}")
        self._handlers: dict[str, list[Statement]] = {}
        # A map of protobuf has no order, so the most specific comes first.
        for pattern in sorted(given, key=lambda each: (_is_wild(each), -len(each), each)):
            with about(f"the handler of {event_name(pattern, is_pattern=True)!r}"):
                self._handlers[pattern] = _statements(given[pattern], _VERBS)
        self.handler_of = lru_cache(_NAMES_MAX)(self._handler_of)

    def create(self, box: Sandbox) -> None:
        """Makes the tables, and has SQLite judge each handler."""
        box.db.execute("CREATE TABLE flo_mark (mark TEXT)")  # That of `store`.
        with about("table_sql"):
            with box.confined(DEFINE, _CHECK_S):
                for statement in self._schema:
                    box.run(statement.sql)
            # SQLite does not show the functions of a default to the authorizer.
            defaults = box.db.execute(_DEFAULTS).fetchall()
            with box.confined(READ, _CHECK_S):
                for (default,) in defaults:
                    if not re.fullmatch(r'"[^"]*"|`[^`]*`|\[[^]]*]', default):
                        box.run(f"EXPLAIN SELECT {default}").close()
            if not box.db.execute(f"PRAGMA main.table_info({self.table})").fetchall():
                raise SqlError(
                    f"the SQL must create the table {self.table}, which queries of the projection "
                    "read"
                )
        for pattern, statements in self._handlers.items():
            with about(f"the handler of {pattern!r}"), box.confined(CHANGE, _CHECK_S):
                for sql, sources in statements:
                    box.run(f"EXPLAIN {sql}", [None] * len(sources)).close()

    def _handler_of(self, name: str) -> list[Statement]:
        for pattern, statements in self._handlers.items():
            if fits(pattern[:-1] + "*" if pattern.endswith(">") else pattern, name):
                return statements
        return []


def try_out(definition: ProjectionDefinition, box: Sandbox) -> None:
    """Raises SqlError and ValidationError."""
    with closing(box):
        box.open(":memory:")
        box.fix_time()
        CompiledProjection(definition).create(box)


def _is_wild(pattern: str) -> bool:
    return "*" in pattern or pattern.endswith(">")


def _statements(text: str, verbs: tuple[str, ...]) -> list[Statement]:
    found = statements_of(text, verbs)
    if any(_reads_clock(each.sql) for each in found):
        raise SqlError(NO_CLOCK)
    return found

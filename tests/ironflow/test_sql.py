"""SQL projections at one node: what handlers and queries can do, and what they cannot."""

import random
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from types import SimpleNamespace

import pytest
from ironflow.rpc import v1

from cluster.engine.ironflow.sql import queries, store, stores
from cluster.engine.ironflow.sql.statements import SqlError, clause_of, statements_of
from flo.functions.event_types import Event
from tests.ironflow.kit import call, request
from tests.ironflow.sql_kit import ADD, TABLE, add, ask, create, rows, status
from tests.support.waiting import until_sync


def test_the_sdk_creates_a_table_from_entities_and_queries_it(rpc):
    def append(issue, name, **data):
        fields = {"entity_id": issue, "entity_type": "issue", "expected_version": -1}
        rpc.streams.append_event(
            request(v1.AppendEventRequest, **fields, event_name=name, data=data)
        )

    def query(**fields):
        found = rpc.projections.query_sql(v1.QuerySQLProjectionRequest(name="board", **fields))
        assert found.columns == ["id", "title", "state"]
        return [each.values for each in found.rows], found.total_count

    append("i1", "issue.opened", title="before the projection")
    definition = v1.CreateSQLProjectionRequest(
        name="board",
        table_sql="CREATE TABLE proj_board (id TEXT PRIMARY KEY, title TEXT, state TEXT);"
        " CREATE INDEX by_state ON proj_board (state)",
        events=["issue.*"],
        event_handlers={
            "issue.opened": "INSERT INTO proj_board VALUES (:entity_id, :data.title, 'open')",
            "issue.moved": "UPDATE proj_board SET state = :data.to WHERE id = :entity_id",
            "issue.removed": "DELETE FROM proj_board WHERE id = :entity_id",
        },
    )
    for _ in range(2):
        created = rpc.projections.create_sql(definition)
        assert (created.name, created.status) == ("board", "created")
    quoted = "'); DELETE FROM proj_board; -- :data.to"
    for issue, title in (("i2", quoted), ("i3", "three"), ("i4", None), ("i5", "five")):
        append(issue, "issue.opened", title=title)
    append("i3", "issue.moved", to="done")
    append("i5", "issue.removed")
    append("i1", "issue.without_handler")
    assert query(where="state = 'done'") == ([["i3", "three", "done"]], 1)
    page = [["i4", "", "open"], ["i2", quoted, "open"]]
    assert query(where="state = 'open'", order_by="id DESC", limit=2) == (page, 3)
    assert query(order_by="id DESC", offset=3) == ([["i1", "before the projection", "open"]], 4)
    assert query(offset=9) == ([], 4)
    found = rpc.projections.query_sql(v1.QuerySQLProjectionRequest(name="board", where="id='i4'"))
    assert [each.to_python() for each in found.rows[0].typed_values] == ["i4", None, "open"]


def test_values_keep_their_types_and_the_time_is_that_of_the_event(http):
    columns = {
        "whole TEXT": (":data.whole", "7", "7"),
        "real REAL": (":data.real", "1.5", 1.5),
        "flag BOOLEAN": (":data.flag", "true", True),
        "price DECIMAL(8,2)": (":data.real", "1.5", "1.5"),
        "large INT": ("9007199254740993", "9007199254740993", "9007199254740993"),
        "deep INT": (":data.in.list.1", "2", 2),
        "object JSON": (":data.in", '{"list":[1,2]}', '{"list":[1,2]}'),
        "items INT": ("(SELECT sum(value) FROM json_each(:data.in.list))", "3", 3),
        "absent TEXT": (":data.whole.none", "", None),
        "entity TEXT": (":entity_id", "", None),
        "name TEXT": ("trim(replace(:event_name, 'ad', 'x'), 'd') || instr('ab', 'b')", "x2", "x2"),
        "user TEXT": (":metadata.user", "é", "é"),
        "raw BLOB": ("x'ff00'", "/wA=", "/wA="),
        "same BOOL": ("datetime(:timestamp) = CURRENT_TIMESTAMP", "true", True),
    }
    values = ", ".join(each[0] for each in columns.values())
    table = f"CREATE TABLE proj_my_types ({', '.join(columns)}, id TEXT)"
    create(http, table, f"INSERT INTO proj_my_types VALUES ({values}, :event_id)", name="my-types")
    data = {"whole": 7.0, "real": 1.5, "flag": True, "in": {"list": [1, 2]}}
    event = call(http, "Trigger", event="add", data=data, metadata={"user": "é"})["eventId"]
    (row,) = ask(http, "QuerySQLProjection", name="my-types")["rows"]
    assert row["values"] == [*(each[1] for each in columns.values()), event]
    assert row["typedValues"] == [*(each[2] for each in columns.values()), event]


def test_the_most_specific_handler_runs_all_its_statements(http):
    note = "INSERT INTO proj_sums VALUES (:event_name, {})".format
    twice = f"{note(2)}; -- and then\n UPDATE proj_sums SET n = n * 10 WHERE k = :event_name;"
    handlers = {"*": note(0), "a.>": note(1), "a.b": twice}
    ask(http, "CreateSQLProjection", name="sums", table_sql=TABLE, event_handlers=handlers)
    for name in ("a.b", "a.c", "b"):
        call(http, "Trigger", event=name, data={})
    assert rows(http) == {"a.b": 20, "a.c": 1, "b": 0}


def test_defaults_and_generated_columns_have_the_time_of_the_event(http):
    table = """
        CREATE TABLE proj_sums (
            id INTEGER PRIMARY KEY AUTOINCREMENT, at TEXT, made TEXT DEFAULT CURRENT_TIMESTAMP,
            note TEXT DEFAULT '(none)', day TEXT AS (date(at)) CHECK (length(day) = 10)
        );
        CREATE UNIQUE INDEX IF NOT EXISTS by_time ON proj_sums (datetime(at)) WHERE id > 0
    """
    create(http, table, "INSERT INTO proj_sums (at) VALUES (:timestamp) RETURNING id")
    add(http, "a")
    (row,) = ask(http, "QuerySQLProjection", name="sums")["rows"]
    at = row["values"][1]
    assert row["values"] == ["1", at, at[:19].replace("T", " "), "(none)", at[:10]]


def test_bad_sql_is_refused_at_the_creation(http, tmp_path):
    other = tmp_path / "other.db"
    for table, reason in {
        "": "use CREATE",
        "CREATE TABLE proj_sums (k TEXT,)": 'table_sql: near ")": syntax error',
        "CREATE TABLE sums (k)": "begin with proj_",
        "CREATE TABLE proj_other (k)": "must create the table proj_sums",
        "CREATE TEMP TABLE proj_sums (k)": "not authorized",
        "CREATE TABLE proj_sums AS SELECT * FROM sqlite_master": "not authorized",
        "CREATE VIRTUAL TABLE proj_sums USING fts5(k)": "not authorized",
        "CREATE VIEW proj_sums AS SELECT 1": "not authorized",
        "CREATE TABLE proj_sums (k DEFAULT (random()))": "random() is not allowed",
        "CREATE TABLE proj_sums (k CHECK (random()))": "random() is not allowed",
        "CREATE TABLE proj_sums (k DEFAULT (datetime('now')))": "use :timestamp",
        "CREATE TABLE proj_sums (k\0)": "null character",
        f"{TABLE}; ATTACH '{other}' AS other": "use CREATE",
    }.items():
        assert reason in create(http, table, status=400)["message"], table
    for handler, reason in {
        "UPDATE proj_sums SET m = 1": "the handler of 'add': no such column: m",
        "UPDATE proj_sums SET k = 'open": "is not closed",
        "UPDATE proj_sums SET k = :dta.k": "unknown event parameter ':dta.k'",
        "UPDATE proj_sums SET k = ?": "unknown event parameter '?'",
        "UPDATE proj_sums SET n = random()": "random() is not allowed",
        "UPDATE proj_sums SET n = last_insert_rowid()": "is not allowed",
        "UPDATE proj_sums SET k = strftime('%s', 'NOW')": "use :timestamp",
        "UPDATE proj_sums SET k = load_extension('x')": "is not allowed",
        "UPDATE proj_sums SET k = (SELECT sql FROM sqlite_master)": "is not allowed",
        "UPDATE proj_sums SET k = (SELECT file FROM pragma_database_list)": "not allowed",
        "DELETE FROM flo_mark": "'flo_mark' is not allowed",
        "PRAGMA max_page_count = 1": "use INSERT",
        f"VACUUM INTO '{other}'": "use INSERT",
        f"{ADD}; COMMIT": "use INSERT",
    }.items():
        assert reason in create(http, handler=handler, status=400)["message"], handler
    assert not other.exists()
    ask(http, "QuerySQLProjection", 404, name="sums")


def test_a_query_only_reads_its_table_within_limits(http, monkeypatch):
    create(http)
    add(http, "a%", "ab", "b")
    for fields, reason in [
        ({"where": "m = 1"}, "no such column: m"),
        ({"where": "1; DELETE FROM proj_sums"}, "';' is not allowed"),
        ({"where": "1) UNION SELECT mark, 1 FROM flo_mark WHERE (1"}, "parentheses"),
        ({"where": "k IN (SELECT mark FROM flo_mark)"}, "without subqueries"),
        ({"where": "k IN flo_mark"}, "'flo_mark' is not allowed"),
        ({"where": "k = :data.k"}, "or parameters"),
        ({"where": "length(zeroblob(1e9))"}, "zeroblob() is not allowed"),
        ({"where": "hex(" * 21 + "k" + ")" * 21}, "too big"),
        ({"where": " OR ".join(["abs(n)"] * 101)}, "at most 100 function calls"),
        ({"where": "1" * 20_000}, "at most 16384"),
        ({"order_by": "k LIMIT 99999 /*"}, "syntax error"),
        ({"limit": 10_001}, "use 1 to 10000"),
        ({"offset": -1}, "expected 0 or more"),
    ]:
        assert reason in ask(http, "QuerySQLProjection", 400, name="sums", **fields)["message"]
    assert rows(http, where="k LIKE 'a%' -- both") == {"a%": 1, "ab": 1}
    assert rows(http, where=r"k LIKE 'a\%'") == {"a%": 1}
    assert rows(http, where="k <> ';)' AND date('now') > '2000'", limit=1) == {"a%": 1}
    monkeypatch.setattr(queries, "ANSWER_BYTES_MAX", 7)
    assert "limit below 3" in ask(http, "QuerySQLProjection", 400, name="sums")["message"]


_COUNT = "WITH RECURSIVE c(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c {})".format
_ENDLESS = _COUNT("WHERE :data.k = 'now'")


def test_a_slow_query_is_ended(http, monkeypatch):
    create(http, handler=f"{_COUNT('LIMIT 20000')} INSERT INTO proj_sums SELECT i, i FROM c")
    add(http, "a")
    found = ask(http, "QuerySQLProjection", name="sums")
    assert (len(found["rows"]), found["totalCount"]) == (100, 20_000)
    monkeypatch.setattr(queries, "QUERY_S", 0)
    refusal = ask(http, "QuerySQLProjection", 400, name="sums", where="n < 0")
    assert "takes more than 0 s" in refusal["message"]


@pytest.mark.parametrize(
    ("handler", "reason"),
    [
        ("INSERT OR ROLLBACK INTO proj_sums VALUES (:data.k = 'now', 1)", "UNIQUE constraint"),
        (f"{ADD}; UPDATE proj_sums SET n = 1 WHERE date(:data.k)", "use :timestamp"),
        (f"{ADD}; {_ENDLESS} DELETE FROM proj_sums WHERE 0 IN c", "more than 0.2 s"),
    ],
    ids=["constraint", "clock", "endless"],
)
def test_an_event_that_fails_stops_the_projection_until_its_sql_is_corrected(
    http, monkeypatch, handler, reason
):
    monkeypatch.setattr(store, "HANDLER_S", 0.2)
    add(http, "a", "now", "now", "b")
    create(http, handler=handler)
    refusal = ask(http, "QuerySQLProjection", 400, name="sums")
    assert refusal["code"] == "failed_precondition"
    assert "the event 'add' with the id e" in refusal["message"]
    found = status(http)
    assert (found["status"], found["lag"]) == ("error", "2" if "UNIQUE" in reason else "3")
    assert reason in found["errorMessage"]
    create(http)
    assert rows(http) == {"a": 1, "now": 2, "b": 1}
    until_sync(lambda: status(http)["status"] == "active")


@pytest.mark.parametrize(
    ("limit", "size"), [("STORE_BYTES_MAX", 65536), ("FREE_BYTES_MIN", 10**18)]
)
def test_a_store_does_not_fill_the_disk(http, monkeypatch, limit, size):
    monkeypatch.setattr(store, limit, size)
    create(http)
    add(http, "a" * 100_000)
    assert f"{size} bytes" in ask(http, "QuerySQLProjection", 503, name="sums")["message"]
    assert status(http)["status"] == "error"


def test_one_event_does_not_take_the_reserve_of_the_disk(http, monkeypatch):
    disk = SimpleNamespace(f_bavail=store.FREE_BYTES_MIN + 100_000, f_frsize=1)
    monkeypatch.setattr(store, "os", SimpleNamespace(statvfs=lambda _: disk))
    create(http)
    add(http, "a")
    assert rows(http) == {"a": 1}
    add(http, "b" * 100_000)
    assert "the disk is full" in ask(http, "QuerySQLProjection", 503, name="sums")["message"]


def test_json_patch_merges_within_its_limit(http):
    create(http, handler="""INSERT INTO proj_sums VALUES (json_patch('{"a":1}', :data.k), 1)""")
    add(http, {"a": None, "b": 2}, {str(each): 1 for each in range(1500)})
    assert '{"b":2}' in rows(http)
    for where, reason in {"json_patch(k, 'x')": "malformed", "json_patch(k, k)": "1501"}.items():
        assert reason in ask(http, "QuerySQLProjection", 400, name="sums", where=where)["message"]


def test_a_query_of_a_store_that_is_behind_tells_the_progress(http, monkeypatch):
    create(http)
    with monkeypatch.context() as patch:
        patch.setattr(stores, "WAIT_S", 0.1)
        patch.setattr(store.ProjectionStore, "apply", lambda *_: 0)
        add(http, "a", "b")
        refusal = ask(http, "QuerySQLProjection", 503, name="sums")
    assert "2 of 2 events are left" in refusal["message"]
    assert rows(http) == {"a": 1, "b": 1}


def test_writers_read_their_writes_while_stores_take_turns_and_are_rebuilt(http, monkeypatch):
    monkeypatch.setattr(stores, "FOLLOWERS_MAX", 2)
    names = ["one", "two", "three"]

    def work(name):
        create(http, TABLE.replace("sums", name), ADD.replace("sums", name), name=name)
        for count in range(1, 6):
            add(http, name)
            assert rows(http, name)[name] == count
            if count == 3:
                ask(http, "RebuildProjection", name=name)

    with ThreadPoolExecutor(3) as threads:
        list(threads.map(work, names))
    assert [rows(http, each) for each in names] == [dict.fromkeys(names, 5)] * 3


def test_environments_and_kinds_of_projections_stay_apart(http, env):
    create(http)
    add(http, "a")
    http.headers["X-Ironflow-Environment-ID"] = f"{env}-2"
    create(http)
    assert rows(http) == {}
    ask(http, "RegisterProjection", name="theirs", events=["add"], mode="managed")
    table = TABLE.replace("sums", "theirs")
    create(http, table, "DELETE FROM proj_theirs", name="theirs", status=409)
    assert "not a SQL projection" in ask(http, "QuerySQLProjection", 400, name="theirs")["message"]


def test_the_scanner_ends_strings_names_and_comments_where_sqlite_does():
    chance, event = random.Random(7), Event("e", "n", {"k": "bound"}, 0)
    pieces = [*"'\"`[]();?$@\\\n é", "--", "/*", "*/", ":data.k", "''", "SELECT"]

    def noise(*without):
        usable = [each for each in pieces if not any(mark in each for mark in without)]
        return "".join(chance.choices(usable, k=chance.randrange(8)))

    with closing(sqlite3.connect(":memory:")) as db:
        for _ in range(1000):
            text, name = noise(), noise('"')
            literal = "'" + text.replace("'", "''") + "'"
            sql = f'SELECT {literal} AS "{name}", /* {noise("*")} */ :data.k --{noise(chr(10))}\n;'
            (statement,) = statements_of(sql, ("SELECT",))
            assert db.execute(statement.sql, statement.values(event)).fetchall() == [
                (text, "bound")
            ]
            try:
                clause = clause_of(noise() + literal + noise())
                found = db.execute(f"SELECT ({clause}), 'end'").fetchone()
            except (SqlError, sqlite3.OperationalError):
                continue
            assert found[1:] == ("end",)

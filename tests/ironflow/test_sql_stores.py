"""The files of SQL projections: at several nodes, after a restart, and when they are spoilt."""

import shutil
import sqlite3
import subprocess
import sys
from contextlib import ExitStack, closing, contextmanager

import httpx

from cluster.engine.ironflow.sql import follower
from tests.ironflow.cluster_kit import three
from tests.ironflow.conftest import TIMEOUT_S, running_node
from tests.ironflow.sql_kit import ADD, TABLE, add, ask, create, rows, status
from tests.support.waiting import until_sync

__all__ = ["three"]


def client_of(url):
    return httpx.Client(base_url=url, timeout=TIMEOUT_S, trust_env=False, verify=False)


@contextmanager
def started(directory):
    with running_node(directory, partition_count=1) as node, client_of(node.url) as http:
        yield http


def files_in(directory):
    return sorted((directory / "engine" / "sql").glob("*"))


def test_all_nodes_give_the_same_rows_whichever_gets_a_change(three):
    with ExitStack() as stack:
        one, two, last = nodes = [stack.enter_context(client_of(url)) for url in three[1].values()]
        create(one)
        add(two, "a")
        assert rows(one) == rows(two) == {"a": 1}
        ask(two, "PauseProjection", name="sums")
        assert status(one)["status"] == "paused"
        (second,) = add(one, "b")
        # The last node builds its store only now.
        assert [rows(each) for each in nodes] == [{"a": 1}] * 3
        ask(last, "ResumeProjection", name="sums")
        assert [rows(each) for each in nodes] == [{"a": 1, "b": 1}] * 3
        ask(one, "RebuildProjection", name="sums", from_event_id=second)
        assert [rows(each) for each in nodes] == [{"b": 1}] * 3
        create(two, handler=ADD.replace("1)", "5)"))
        assert [rows(each) for each in nodes] == [{"a": 5, "b": 5}] * 3
        ask(last, "UnregisterProjection", name="sums")
        ask(one, "QuerySQLProjection", 404, name="sums")
        create(last)
        assert [rows(each) for each in nodes] == [{"a": 1, "b": 1}] * 3


def test_a_store_is_kept_through_a_restart_unless_it_does_not_fit(tmp_path):
    data, earlier = tmp_path / "data", tmp_path / "earlier"
    with started(data) as http:
        create(http)
        add(http, "a")
        assert rows(http) == {"a": 1}
    shutil.copytree(data, earlier)
    (path,) = files_in(data)
    with closing(sqlite3.connect(path)) as db, db:
        db.execute("INSERT INTO proj_sums VALUES ('not rebuilt', 0)")
    with started(data) as http:
        add(http, "a")
        assert rows(http) == {"a": 2, "not rebuilt": 0}
    # As after a restore: the same projection, and a log that continues differently.
    shutil.copy(path, *files_in(earlier))
    with started(earlier) as http:
        add(http, "b")
        assert rows(http) == {"a": 1, "b": 1}
    with path.open("r+b") as file:
        file.seek(2 * 4096)
        file.write(b"\xff" * 4096)
    with started(data) as http:
        assert rows(http) == {"a": 2}
        shutil.rmtree(data / "engine")
        add(http, "c")
        assert rows(http) == {"a": 2, "c": 1}


def test_files_go_when_their_projections_do(tmp_path, monkeypatch):
    monkeypatch.setattr(follower, "LOOK_MS", 20)
    with started(tmp_path) as http:
        create(http)
        (path,) = [each for each in files_in(tmp_path) if each.suffix == ".sqlite"]
        ask(http, "UnregisterProjection", name="sums")
        assert files_in(tmp_path) == []
        create(http)
        with monkeypatch.context() as elsewhere:
            elsewhere.setattr("cluster.engine.ironflow.sql.stores.SqlStoreManager.forget", _unheard)
            ask(http, "UnregisterProjection", name="sums")
        until_sync(lambda: files_in(tmp_path) == [])
        create(http)
    shutil.copy(path, path.with_stem("copy"))
    path.with_stem("garbage").write_bytes(b"no database" * 1000)
    with started(tmp_path) as http:
        monkeypatch.setattr("cluster.engine.ironflow.sql.stores._SWEEP_S", 0.02)
        with monkeypatch.context() as elsewhere:
            elsewhere.setattr("cluster.engine.ironflow.sql.stores.SqlStoreManager.forget", _unheard)
            ask(http, "UnregisterProjection", name="sums")
        create(http, TABLE.replace("sums", "kept"), ADD.replace("sums", "kept"), name="kept")
        until_sync(lambda: len({each.stem for each in files_in(tmp_path)}) == 1)
        assert not path.exists()
        assert rows(http, "kept") == {}


async def _unheard(*_):
    """As if another node had got the deletion."""


_SORT = """
from cluster.engine import main
from cluster.engine.ironflow.sql.sandbox import CHANGE, Sandbox

main.SQL_MEMORY_BYTES_MAX = 8 << 20
main._limit()
box = Sandbox()
box.open(":memory:")
with box.confined(CHANGE, 60):
    box.run(
        "WITH RECURSIVE c(i, s) AS (SELECT 1, ? UNION SELECT i + 1, s FROM c LIMIT 200)"
        " SELECT max(i) FROM c",
        ["a" * 100_000],
    )
"""


def test_the_engines_process_limits_the_memory_and_temporary_tables_of_sql():
    done = subprocess.run(
        [sys.executable, "-c", _SORT], capture_output=True, text=True, check=False
    )
    assert "SqlError: the statement needs more memory" in done.stderr

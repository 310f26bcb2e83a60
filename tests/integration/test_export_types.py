"""Hashes, sets, lists and streams of Redis go through a file and through a backup into clusters
with other partitions, and past an earlier release."""

from concurrent.futures import ThreadPoolExecutor

from bench.harness.local_cluster import LocalCluster
from tests.integration.export_kit import connect, flo
from tests.integration.redis_data import content, fill
from tests.support.old_release import PRESENT


def databases(client):
    found = {}
    for database in ("spread", 0):
        client.select(database)
        values = content(client)
        found[database] = {key: (values[key], client.pexpiretime(key)) for key in values}
    return found


def test_all_types_move_to_other_partitions(before_runs, tmp_path):
    file, backup = str(tmp_path / "file"), str(tmp_path / "backup")
    with LocalCluster(1, 4, tmp_path) as first, connect(first) as client:
        fill(client, "a:", 600)
        client.linsert("a:list", "after", b"\xff1", bytes(1 << 20))
        client.xadd("a:stream", {"long": bytes(1 << 17)})
        client.xgroup_create("empty", "waiting", "$", mkstream=True)
        client.rpush("jobs", "first")
        for key in client.keys("a:*"):
            client.pexpireat(key, 1 << 42)
        client.script_load("return 1")
        client.select("spread")
        for at in range(3):
            fill(client, f"{at}", 2)
        expected = databases(client)
        older = flo(before_runs, first, "export", file)
        assert "use Flo 0.10.0 or newer" in older.stderr
        assert flo(PRESENT, first, "export", file, "--resume").returncode == 0
        assert flo(PRESENT, first, "backup", "create", backup).returncode == 0

    with LocalCluster(1, 3, tmp_path) as second, connect(second) as client:
        client.set("a:hash", "in the way")
        client.set("a:stream", "in the way")
        with ThreadPoolExecutor() as pool, connect(second) as waiting:
            popping = pool.submit(waiting.blmove, "jobs", "jobs", 0)
            refused = flo(PRESENT, second, "import", file)
            assert popping.result() == b"first"
        assert "key '{.}a:hash' in namespace 'redis0' (for its field" in refused.stderr
        assert client.mget("a:hash", "a:stream") == [b"in the way"] * 2
        assert flo(PRESENT, second, "import", file, "--replace").returncode == 0
        assert (databases(client), client.dbsize()) == (expected, 6)

    third = LocalCluster(1, 5, tmp_path)
    words = ("--data-dir", str(third.directory / "node-1"), "--partitions", "5")
    restored = PRESENT.flo("restore", backup, *words, "--processes", "2")
    assert restored.returncode == 0, restored.stderr
    with third, connect(third) as client:
        assert (databases(client), client.dbsize()) == (expected, 6)

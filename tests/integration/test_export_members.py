"""Sorted sets go through a file into another cluster, and past an earlier release."""

from bench.harness.local_cluster import LocalCluster
from tests.integration.export_kit import connect, flo, objects_of
from tests.support.old_release import PRESENT


def test_sorted_sets_move_to_other_partitions(before_runs, tmp_path):
    file = str(tmp_path / "backup")
    members = {b"m%d" % at: at / 3 for at in range(1200)} | {bytes(1 << 20): -1}
    with LocalCluster(1, 4, tmp_path) as first, connect(first) as client:
        client.set("a", 1, ex=9000)
        assert len(objects_of(flo(before_runs, first, "export"))) == 1
        client.zadd("z", members)
        client.pexpireat("z", 1 << 42)
        client.select("spread")
        for at in range(8):
            client.zadd(f"z{at}", {"a": at})
        older = flo(before_runs, first, "export", file)
        assert older.returncode
        assert "use Flo 0.6.0 or newer" in older.stderr
        assert flo(PRESENT, first, "export", file, "--resume").stdout == "exported 1,210 objects\n"
        objects = objects_of(flo(PRESENT, first, "export"))
    with LocalCluster(1, 3, tmp_path) as second, connect(second) as client:
        client.set("z", "in the way")
        assert "key '{.}z' in namespace 'redis0'" in flo(PRESENT, second, "import", file).stderr
        assert flo(PRESENT, second, "import", file, "--replace").returncode == 0
        assert objects_of(flo(PRESENT, second, "export")) == objects
        assert dict(client.zrange("z", 0, -1, withscores=True)) == members
        assert (client.dbsize(), client.pexpiretime("z")) == (2, 1 << 42)

"""Read-ahead is off for small rows in a replay or beyond the memory, as the kernel shows it."""

import mmap
import os
from contextlib import closing
from pathlib import Path

import pytest

from cluster.partition.replica import Replica
from cluster.primitives.table import new_machine
from cluster.state.store import Table
from cluster.storage.lmdb_store import LmdbStore
from cluster.util.system_memory import memory_bytes
from flo._util.system import IS_LINUX

pytestmark = pytest.mark.skipif(not IS_LINUX, reason="needs /proc")


def is_off(store):
    own = Path("/proc/self/smaps").read_text().partition(f"{store.path}/data.mdb")[2]
    return "rr" in own.partition("VmFlags:")[2].splitlines()[0].split()


@pytest.mark.parametrize(
    ("share", "value_bytes", "is_replay", "expected"),
    [
        (1, 4000, False, True),
        (0.5, 4000, False, False),
        (1, 99_000, True, False),
        (0.5, 4000, True, True),
        (0, 4000, True, False),
    ],
)
def test_it_depends_on_all_states_and_the_size_of_rows(
    tmp_path, share, value_bytes, is_replay, expected
):
    (tmp_path / "other").mkdir()
    with (tmp_path / "other" / "data.mdb").open("wb") as sparse:
        sparse.truncate(int(share * memory_bytes()))
    with closing(LmdbStore(tmp_path / "own", boot_id="boot")) as store:
        with store.write() as txn:
            txn.put(Table.KV, b"key", bytes(value_bytes))
        store.read_ahead.note_replay(is_on=is_replay)
        replica = Replica(store, new_machine(), read_ahead=store.read_ahead)
        with closing(replica), replica.view() as (txn, _):
            for _ in range(20):
                txn.get(Table.KV, b"key")
            assert is_off(store) == expected
            with replica.progress.sequential():
                assert not is_off(store)
            assert is_off(store) == expected
    (tmp_path / "other" / "data.mdb").unlink()


@pytest.mark.parametrize(
    ("cgroup", "files", "expected"),
    [
        ("0::/a/b", {"a/b/memory.max": "max", "a/memory.max": "7000"}, 7000),
        ("4:memory:/outside\n0::/", {"memory/memory.limit_in_bytes": "5000"}, 5000),
        ("0::/", {}, None),
    ],
)
def test_the_memory_is_the_lowest_limit(tmp_path, cgroup, files, expected):
    limits = {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    for name, text in {"proc/self/cgroup": cgroup, **limits}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    assert memory_bytes(tmp_path) == (expected or os.sysconf("SC_PHYS_PAGES") * mmap.PAGESIZE)

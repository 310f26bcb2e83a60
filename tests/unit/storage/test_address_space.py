"""Maps fit the address space of the process."""

import mmap
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from cluster.state.errors import MapFull
from cluster.state.store import Table
from cluster.storage.lmdb_store import LmdbStore
from cluster.util import address_space
from tests.support.systems import linux_only

_UNDER_A_LIMIT = """
import asyncio, contextlib, resource, sys
from pathlib import Path
resource.setrlimit(resource.RLIMIT_AS, (6 << 30, 6 << 30))
import cluster
from cluster.restore.states import ScratchPartitionStores
from cluster.storage.lmdb_store import read_copy

async def main(folder):
    with read_copy(folder / "copy"), ScratchPartitionStores(folder / "restored", 64) as states:
        for number in range(64):
            states.add(number, folder / "copy")
    async with contextlib.AsyncExitStack() as stack:
        for name in "abc":
            config = cluster.NodeConfig(
                folder / name, listen="127.0.0.1:0", peer_listen="127.0.0.1:0", ironflow_port=0
            )
            node = await stack.enter_async_context(cluster.Node(config))
            await node.client().kv.put("key", b"value", timeout_ms=60_000)

asyncio.run(main(Path(sys.argv[1])))
"""


@linux_only
@pytest.mark.extended
def test_nodes_restores_and_copies_of_a_large_map_work_under_a_limit(tmp_path: Path) -> None:
    store = LmdbStore(tmp_path / "state", boot_id="boot")
    with closing(store), (tmp_path / "copy").open("wb") as copy:
        store.copy_to(copy.fileno())
    subprocess.run([sys.executable, "-c", _UNDER_A_LIMIT, tmp_path], check=True)


def test_the_stack_shows_the_address_bits(tmp_path: Path) -> None:
    (tmp_path / "maps").write_text("7fe3b5c000-7fe3b7d000 rw-p 00000000 00:00 0     [stack]\n")
    (tmp_path / "statm").write_text("1000 10 5 1 0 20 0\n")
    assert address_space.free_address_bytes(tmp_path) == (1 << 39) - 1000 * mmap.PAGESIZE


@pytest.mark.parametrize("count", [2, 9, 65])
@pytest.mark.parametrize("bits", [35, 39, 47])
def test_nodes_that_start_together_leave_space(monkeypatch, bits: int, count: int) -> None:
    free = 1 << bits
    monkeypatch.setattr(address_space, "free_address_bytes", lambda: free)
    growth = address_space.growth_bytes(count)
    assert growth >= min(1 << 40, free // 5 // count)
    for _ in range(5 * count):
        free -= address_space.map_bytes_for(0, growth)
    assert free >= 256 << 20


def test_a_state_grows_again_after_it_is_opened_again(tmp_path: Path) -> None:
    for key in (b"a", b"b", b"c"):
        with closing(LmdbStore(tmp_path, growth_bytes=1 << 20, boot_id="boot")) as store:
            with store.write() as txn:
                txn.put(Table.KV, key, bytes(700_000))
            with pytest.raises(MapFull, match="ulimit -v"), store.write() as txn:
                txn.put(Table.KV, b"more", bytes(700_000))

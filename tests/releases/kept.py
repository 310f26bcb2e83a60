"""The data directories that releases have left, opened as they were: at their own time."""

import json
import lzma
import os
import tarfile
import time
from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack, asynccontextmanager
from hashlib import blake2b
from itertools import islice
from pathlib import Path

from cluster.assembly.data import OpenNodeStorage
from cluster.config.node import NodeConfig
from cluster.node import NodeCore
from cluster.partition.replica import Replica
from cluster.primitives.checking import checked_rows
from cluster.state.store import Table
from cluster.storage.sealed_files import read_sealed, write_sealed
from cluster.testing import HeldPorts
from flo import FloClient

HERE = Path(__file__).parent
KEPT = sorted(
    (path.with_suffix("") for path in HERE.glob("*/*.jsonl")),
    key=lambda path: ([int(part) for part in path.parent.name.split(".")], path.name),
)
"""The oldest release first."""


class HeldClock:
    """Unix time stands still until it is moved; durations are real."""

    monotonic = staticmethod(time.monotonic)

    def __init__(self, now_ms: int) -> None:
        self.now_ms = now_ms

    def wall_ms(self) -> int:
        return self.now_ms


class _StampClock:
    """For the timestamps of a partition, which real durations would advance at half speed."""

    def __init__(self, clock: HeldClock) -> None:
        self.wall_ms, now = clock.wall_ms, clock.monotonic()
        self.monotonic = lambda: now


class Kept:
    """Copies of the directories of one cluster, and what was noted when they were made."""

    def __init__(self, source: Path, folder: Path) -> None:
        with tarfile.open(f"{source}.tar.xz") as packed:
            # Python has filters since 3.11.4; the files are our own.
            packed.extraction_filter = getattr(tarfile, "data_filter", None)
            packed.extractall(folder)
        lines = source.with_suffix(".jsonl").read_text().splitlines()
        note, *seen = map(json.loads, lines)
        self.source = source
        self.folder = folder
        self.at_ms: int = note["at_ms"]
        self.nodes = range(1, note["nodes"] + 1)
        self.joined: list[int] = note.get("joined", [])
        self.partitions: int = note["partitions"]
        self.told = note["told"]
        self.seen: dict[str, object] = dict(seen)
        self.digests: list[dict[int, str]] = [
            {int(index): digest for index, digest in sorted(known.items(), key=_index)}
            for _, known in sorted(note["digests"].items(), key=_index)
        ]

    def config(self, node: int, ports: list[int], **settings: float) -> NodeConfig:
        """Of a node that uses the copy; ports of all nodes, for clients and then for peers."""
        peers = self._peers(ports)
        founders = {at: each for at, each in peers.items() if at not in self.joined}
        place = {"members": ",".join(f"{at}={each}" for at, each in founders.items())}
        if node in self.joined:
            place = {"join": ",".join(founders.values()), "peer_listen": peers[node]}
        return NodeConfig(
            self.folder / f"node-{node}",
            node_id=node,
            listen=f"127.0.0.1:{ports[node - 1]}",
            partition_count=self.partitions,
            **place,
            **settings,
        )

    def move(self, ports: list[int]) -> None:
        """Replaces the addresses in `members.json`: those ports may be another test's by now."""
        peers = self._peers(ports)
        for path in self.folder.glob("node-*/members.json"):
            document = read_sealed(path)
            for node, record in document["nodes"].items():
                record["address"] = peers[int(node)]
            write_sealed(path, document, os.fsync)

    def _peers(self, ports: list[int]) -> dict[int, str]:
        peers = enumerate(ports[len(self.nodes) :], start=1)
        return {node: f"127.0.0.1:{port}" for node, port in peers}

    def export(self) -> list[bytes]:
        """The lines that `export_of` has to give."""
        with lzma.open(f"{self.source}.export.xz") as lines:
            return list(lines)

    def open(self, node: int) -> OpenNodeStorage:
        """What a node opens first, without the node: nothing continues by itself.

        Its machine has not been started anew, so states are believed that were not closed.
        """
        ports = list(range(1, 2 * len(self.nodes) + 1))
        state = self.folder / f"node-{node}" / "state"
        boots = [path.read_text() for path in state.glob("*/boot")]
        return OpenNodeStorage(
            self.config(node, ports), boot_id=lambda: boots[0] if boots else None
        )


def tables_of(replica: Replica) -> list[tuple[str, str]]:
    """The names of all tables, each with the digest of its rows."""
    found = []
    with replica.view() as (txn, _):
        places = list(checked_rows(txn))  # The background check must find no damage.
        for at in range(0, len(places), 7):
            assert list(islice(checked_rows(txn, places[at]), 1)) == places[at + 1 : at + 2]
        for table in Table:
            digest = blake2b(digest_size=8)
            for row in txn.scan(table, b""):
                _add(digest, row)
            found.append((table.name, digest.hexdigest()))
    return found


def _add(digest: blake2b, row: tuple[bytes, bytes]) -> None:
    key, value = row
    digest.update(b"%d %d\n" % (len(key), len(value)))
    digest.update(key)
    digest.update(value)


@asynccontextmanager
async def running(
    kept: Kept, clock: HeldClock, *, level_wait_s: float = 3600.0
) -> AsyncGenerator[tuple[FloClient, list[NodeCore]]]:
    """The nodes of the cluster, which continues at the time when it was stopped, and a client."""
    failures = []
    async with AsyncExitStack() as stack:
        ports = stack.enter_context(HeldPorts(2 * len(kept.nodes))).numbers
        kept.move(ports)
        nodes = []
        for number in kept.nodes:
            config = kept.config(number, ports, level_wait_s=level_wait_s)
            node = NodeCore(config, clock=clock, on_failure=failures.append)
            await node.start()
            stack.push_async_callback(node.stop)
            for partition in node.partitions.values():
                partition.stamps._clock = _StampClock(clock)
            nodes.append(node)
        endpoints = ",".join(str(node.config.client_address) for node in nodes)
        # The first call waits until all nodes, in this one process, have applied their logs.
        yield await stack.enter_async_context(FloClient(endpoints, timeout_ms=30_000)), nodes
    assert not failures


def _index(item: tuple[str, object]) -> int:
    return int(item[0])

"""What the runs of one load leave in the nodes. Other loads may have runs there too."""

from collections.abc import Collection, Iterator
from pathlib import Path
from typing import NamedTuple

from bench.chaos.cluster_under_test import ClusterUnderTest
from bench.chaos.histories.explain import Violation
from bench.chaos.loads.run_audit import audit
from bench.chaos.rounds import InconclusiveRun
from bench.chaos.waiting import eventually
from cluster.control.directory_files import state_folder
from cluster.primitives.runs import rows
from cluster.primitives.runs.record import Run
from cluster.state.checksum import unseal
from cluster.state.packing import unpack
from cluster.state.store import Table
from cluster.storage.lmdb_store import read_copy
from flo import FloClient
from flo.functions.run_types import STATES, State

ENDS = ("completed", "failed", "cancelled", "timed_out")


class StoredRun(NamedTuple):
    """A run in the files of a node."""

    function: str
    input: bytes
    state: State


class ReplicaRuns(NamedTuple):
    """The runs of a load in one replica."""

    file: Path
    partition: int
    runs: list[StoredRun]


async def check_unused(client: FloClient, functions: Collection[str]) -> None:
    """Raises InconclusiveRun, since the keys of an earlier run would look like runs that began
    twice."""
    if found := [each.name for each in await client.runs.functions() if each.name in functions]:
        raise InconclusiveRun(
            f"the namespace {client.namespace!r} already has the function {found[0]!r}: use a new "
            "namespace"
        )


async def unfinished(client: FloClient, functions: Collection[str]) -> int:
    """How many runs of these functions have not ended."""
    own = [each for each in await client.runs.functions() if each.name in functions]
    return sum(count for each in own for state, count in each.counts.items() if state not in ENDS)


async def has_no_posts(cluster: ClusterUnderTest) -> bool:
    """Of whatever load or namespace."""
    try:
        nodes = [await cluster.replicas(node) for node in cluster.nodes]
    except (OSError, RuntimeError):
        return False
    return all(replica.get("posts") == 0 for replicas in nodes for replica in replicas)


async def wait_for_posts(cluster: ClusterUnderTest) -> None:
    """Unless the cluster is somebody's, whose other users may never leave it without posts."""
    if cluster.data_directories:
        await eventually("all outbox writes are delivered", lambda: has_no_posts(cluster))


def read_copies(
    cluster: ClusterUnderTest, functions: Collection[str], posted: Collection[str]
) -> list[ReplicaRuns]:
    """Audits the files of the stopped nodes. No post may be left for these functions, for their
    runs, or for the streams and keys of `posted`. Raises Violation, AssertionError."""
    namespace, names = cluster.reach.namespace.encode(), {each.encode() for each in functions}

    def is_own(run: Run) -> bool:
        return run.namespace == namespace and run.function in names

    copies: list[ReplicaRuns] = []
    marks = names | {each.encode() for each in posted}
    posts: list[tuple[Path, tuple[object, ...]]] = []
    for partition, file in _files(cluster):
        with read_copy(file) as txn:
            runs = audit(txn, is_own)
            marks.update(run.id for run in runs)
            kept = [
                StoredRun(
                    run.function.decode(), rows.need(txn, run, rows.BIRTH)[0], STATES[run.state]
                )
                for run in runs
            ]
            copies.append(ReplicaRuns(file, partition, kept))
            for key, row in txn.scan(Table.POSTS, b""):
                post = unpack(unseal(Table.POSTS, key, row))
                assert isinstance(post, tuple)
                posts.append((file, post))
    for file, post in posts:
        if post[1] == namespace and any(each in marks for each in post if isinstance(each, bytes)):
            raise Violation(f"{file} contains an undelivered outbox write: {post}")
    lacking = set(range(cluster.partitions)) - {each.partition for each in copies}
    assert not (copies and lacking), f"no node has files of the partitions {sorted(lacking)}"
    return copies


def _files(cluster: ClusterUnderTest) -> Iterator[tuple[int, Path]]:
    """Of more than three nodes, each holds only some partitions."""
    for directory in cluster.data_directories:
        for partition in range(cluster.partitions):
            if (file := state_folder(directory, partition) / "data.mdb").exists():
                yield partition, file

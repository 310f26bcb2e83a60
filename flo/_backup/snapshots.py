"""Copies a snapshot of each partition into the folder of a set."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from pathlib import Path

from flo._backup.checking import ContentVerifier
from flo._backup.files import (
    UNFINISHED,
    Advance,
    BackupFileWriter,
    DamagedError,
    cancellable,
    in_thread,
    verify,
)
from flo._backup.manifests import Snapshot
from flo._backup.source import SourceCluster
from flo.exceptions import FloError, UnauthorizedError, UnavailableError
from flo.wire.messages.backup import NewestSnapshot, SnapshotRead, SnapshotTake

_SUFFIX = ".snapshot"
_AT_ONCE_MAX, _PARTITIONS_EACH = 4, 32
_POLL_FIRST_S, _POLL_S = 0.02, 0.2


@dataclass
class SnapshotSourcePolicy:
    """Decides whose snapshots are acceptable."""

    verifier: ContentVerifier
    warn: Callable[[str], None]
    nodes: dict[int, int] = field(default_factory=dict)
    """By partition, the node that gave the last one."""
    doubted: dict[int, int] = field(default_factory=dict)
    """By partition, a node whose state differed from the leader's; it is asked last."""


async def copy_snapshots(
    source: SourceCluster, folder: Path, advance: Advance, origins: SnapshotSourcePolicy
) -> dict[int, Snapshot]:
    """Continues with what an interrupted run has left, where a node still has that snapshot. Raises
    FloError and OSError."""
    found: dict[int, Snapshot] = {}
    numbers = [each.partition for each in source.plan.partitions]
    waiting = iter(numbers)

    async def copy_some() -> None:
        for number in waiting:
            found[number] = await _copy(source, number, folder, advance, origins)

    # With many partitions, most of the time goes into waiting for the nodes' small snapshots.
    count = min(_AT_ONCE_MAX, 1 + len(numbers) // _PARTITIONS_EACH)
    tasks = [asyncio.create_task(copy_some()) for _ in range(count)]
    try:
        await asyncio.gather(*tasks)
    finally:
        for each in tasks:
            each.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    _remove_others(folder, {each.file for each in found.values()})
    return found


async def _copy(
    source: SourceCluster,
    partition: int,
    folder: Path,
    advance: Advance,
    origins: SnapshotSourcePolicy,
) -> Snapshot:
    failure: FloError = UnavailableError(f"no replica of partition {partition} can be reached")
    begun = await _find_begun(source, partition, folder)
    others = source.in_turn(partition, last=origins.doubted.get(partition, 0))
    for node, offered in chain(begun, ((node, None) for node in others)):
        try:
            newest = offered or await _take(source, node, partition, advance)
            request = SnapshotRead(node, partition, newest.digest, 0)
            snapshot = await _download(source, request, newest, folder, advance)
            check = partial(origins.verifier.check_snapshot, folder / snapshot.file)
            await cancellable(check, advance)
        except DamagedError as damage:
            damage.path.unlink(missing_ok=True)
            origins.warn(f"node {node} sent a damaged snapshot, which was discarded: {damage}")
            failure = UnavailableError(
                f"no replica of partition {partition} has sent an intact snapshot: run `flo doctor`"
            )
        except FloError as error:
            failure = error
            if isinstance(error, UnauthorizedError):
                break
        else:
            origins.nodes[partition] = node
            return snapshot
    raise failure


async def _find_begun(
    source: SourceCluster, partition: int, folder: Path
) -> list[tuple[int, NewestSnapshot]]:
    names = {name.removesuffix(UNFINISHED) for name in _names_of(folder, partition)}
    for node in source.replicas(partition) if names else ():
        try:
            newest: NewestSnapshot = await source.ask(SnapshotTake(node, partition))
        except FloError:
            continue
        if _name(partition, newest) in names:
            return [(node, newest)]
    return []


async def _take(
    source: SourceCluster, node: int, partition: int, advance: Advance
) -> NewestSnapshot:
    """A snapshot that has all that the replica has applied by now."""
    newest: NewestSnapshot = await source.ask(SnapshotTake(node, partition))
    least, pause_s = newest.applied, 0.0
    while newest.entry < least <= newest.applied:
        advance(0)
        await asyncio.sleep(pause_s)
        newest = await source.ask(SnapshotTake(node, partition, least))
        pause_s = min(max(1.5 * pause_s, _POLL_FIRST_S), _POLL_S)
    if not newest.entry:
        raise UnavailableError(f"node {node} has no data for partition {partition} yet")
    return newest


async def _download(
    source: SourceCluster,
    request: SnapshotRead,
    newest: NewestSnapshot,
    folder: Path,
    advance: Advance,
) -> Snapshot:
    node, partition = request[:2]
    path = folder / _name(partition, newest)
    if not await in_thread(_is_there, path, newest.size):
        unfinished = path.with_name(path.name + UNFINISHED)
        with BackupFileWriter(unfinished, resume=True) as file:
            while file.size < newest.size:
                data = (await source.ask(request._replace(offset=file.size))).data
                if not data:
                    break
                file.write(data)
                advance(len(data))
            if file.digest != newest.digest:
                unfinished.unlink()
                raise UnavailableError(
                    f"the snapshot of partition {partition} from node {node} does not match its"
                    " digest"
                )
            await in_thread(file.publish, _stem(partition, newest), _SUFFIX)
    return Snapshot(path.name, newest.entry, newest.size)


def _is_there(path: Path, size: int) -> bool:
    try:
        verify(path, size)
    except DamagedError:
        return False
    return True


def _stem(partition: int, newest: NewestSnapshot) -> str:
    return f"{partition:04d}-{newest.entry}"


def _name(partition: int, newest: NewestSnapshot) -> str:
    return f"{_stem(partition, newest)}-{newest.digest.hex()}{_SUFFIX}"


def _names_of(folder: Path, partition: int) -> list[str]:
    return [each.name for each in folder.glob(f"{partition:04d}-*")]


def _remove_others(folder: Path, names: set[str]) -> None:
    for path in folder.glob(f"*{_SUFFIX}*"):
        if path.name not in names:
            path.unlink()

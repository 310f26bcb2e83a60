"""A whole restore: checks what is asked, builds the states, and writes the new cluster."""

import errno
import os
import secrets
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from cluster.config.machine import member_directories
from cluster.control.bootstrap_config import BootstrapParameters
from cluster.control.directory_files import is_founded
from cluster.control.placement import PlacementError, effective_replication
from cluster.primitives.kv import keyspace
from cluster.primitives.kv.system import system_namespace
from cluster.repair.node_quarantine import damaged_folders
from cluster.restore.directories import write_directories
from cluster.restore.dropped import DroppedLogTail
from cluster.restore.node_copies import NodeDirectoryRestorer, PartitionCopyLogEnd
from cluster.restore.node_files import FOUNDING
from cluster.restore.node_keys import apply_later_revocations
from cluster.restore.repartition import repartitioned
from cluster.restore.replay import replayed
from cluster.restore.salvage.backups import salvage_backup
from cluster.restore.salvage.losses import LostObject
from cluster.restore.staging import StagingDirectory
from cluster.restore.states import ScratchPartitionStores, plain_errors
from cluster.restore.workers import default_count
from cluster.state.fields import ROW_KEY_AT
from cluster.storage.files import NO_SPACE
from cluster.storage.lmdb_format import format_problem
from cluster.util.addresses import Address, Member
from flo._backup.files import Advance, BackupError
from flo._backup.manifests import read_manifest, time_of
from flo._backup.sets import chain_to, choose, names_in
from flo._util.display import moment
from flo.wire.messages.engine_terms import system_key
from flo.wire.messages.secret import SECRETS

Stage = Callable[[str, int, str], AbstractContextManager[Advance]]
"""Shows progress; it gets a verb, the total or 0, and what is counted."""

_ALONE = (Member(1, Address("localhost", 9500), ""),)
_GOING_ON = "resuming the interrupted restore"


class RequestError(ValueError):
    """The arguments do not fit together."""


class RestoreRequest(NamedTuple):
    """The arguments of `flo restore`."""

    sources: Sequence[Path]
    data_dir: Path
    at_ms: int | None = None
    partitions: int | None = None
    members: tuple[Member, ...] = ()
    replication: int | None = None
    drop_runs: bool = False
    allow_empty: bool = False
    allow_mismatch: bool = False
    stop_before: tuple[tuple[int, int], ...] = ()
    """Partitions, each with the first entry to leave out."""
    processes: int | None = None
    salvage: bool = False

    @property
    def folders(self) -> dict[int, str]:
        """The directory of each node in `data_dir`."""
        return {each.node_id: f"node-{each.node_id}" for each in self.members} or {1: ""}


class RestoreReport(NamedTuple):
    cluster_id: str = ""
    at_ms: int = 0
    partitions: int = 0
    replication: int = 0
    manifest: str | None = None
    """Of the restore point; None for the directories of nodes."""
    copies: Sequence[PartitionCopyLogEnd] = ()
    objects: int | None = None
    """How many were placed anew; None with the same number of partitions."""
    dropped_runs: int = 0
    is_closed: bool = False
    has_secrets: bool = False
    dropped: Sequence[DroppedLogTail] = ()
    lost: Sequence[LostObject] = ()
    """What a salvage has left out."""
    key_names: Sequence[str] = ()


def restore(request: RestoreRequest, stage: Stage, warn: Callable[[str], None]) -> RestoreReport:
    """Raises RequestError before anything is written, BackupError and OSError."""
    kind = _NodeDirectorySource if _check(request) else _BackupSource
    for path in request.sources:
        if problem := format_problem(path):
            raise BackupError(problem)
    with _advising(), ExitStack() as stack:
        source = kind(request, stack, warn)
        staging = stack.enter_context(StagingDirectory(request.data_dir, request.folders.values()))
        stack.enter_context(plain_errors(request.data_dir))
        stack.enter_context(_telling_how_to_go_on(source.again, warn))
        asked: list[object] = [
            source.name,
            request.partitions,
            request.members,
            request.replication,
        ]
        asked += sorted(request.stop_before)
        asked += ["salvage"] * request.salvage
        stored = staging.finished(asked)
        if stored is None:
            with ExitStack() as open_states:
                states, report = source.build(staging, open_states, stage)
                report = _write(request, states, report, staging, stage, keyring=source.keyring())
            staging.finish(asked, report)
        else:
            report = RestoreReport(*stored)
            report = report._replace(
                copies=[PartitionCopyLogEnd(*each) for each in report.copies],
                lost=[LostObject(*each) for each in report.lost],
                dropped=[DroppedLogTail(*each) for each in report.dropped],
            )
        staging.publish()
    return report


@contextmanager
def _advising() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno not in (*NO_SPACE, errno.EFBIG):
            raise
        advice = f"{os.strerror(error.errno)}. Free disk space, then run the same command to resume"
        raise OSError(error.errno, advice, error.filename) from error


@contextmanager
def _telling_how_to_go_on(again: str, warn: Callable[[str], None]) -> Iterator[None]:
    try:
        yield
    except KeyboardInterrupt:
        warn(f"the restore is not complete: the same command{again} resumes it")
        raise


def _check(request: RestoreRequest) -> bool:
    """Returns whether the sources are directories of nodes."""
    try:
        effective_replication(request.replication, len(request.folders))
    except PlacementError as error:
        raise RequestError(f"{error} (--cluster, --replication)") from error
    if request.drop_runs and request.partitions is None:
        raise RequestError("--drop-runs needs --partitions: otherwise all runs are restored")
    if request.processes is not None and request.partitions is None:
        raise RequestError("--processes needs --partitions: other restores use one process")
    target = Path(os.path.realpath(request.data_dir))
    for each in request.sources:
        source = Path(os.path.realpath(each))
        # A volume that is mounted as the data directory has no other place.
        is_in_volume = target.parent == source and os.path.ismount(source)
        if target.is_relative_to(source) and not (is_in_volume and FOUNDING in names_in(each)):
            raise RequestError(
                f"--data-dir is within {each}, a source of the restore: choose another directory"
            )
    backups = [each for each in request.sources if FOUNDING not in names_in(each)]
    if backups and len(request.sources) > 1:
        raise RequestError(
            f"{backups[0]} has no {FOUNDING}: pass one backup, or only data directories of nodes"
        )
    if backups and request.allow_empty:
        raise RequestError("--allow-empty is for directories of nodes: a backup has all partitions")
    if backups and request.stop_before:
        raise RequestError(
            "--stop-before is for node directories: choose a restore point with --at"
        )
    if len(dict(request.stop_before)) < len(request.stop_before):
        raise RequestError("--stop-before names a partition twice: pass only its earliest entry")
    if not backups and request.at_ms is not None:
        raise RequestError(
            "--at is for backups: a data directory is restored to its last log entry"
        )
    return not backups


def _attempt(request: RestoreRequest) -> list[str]:
    """Keeps a salvage from resuming, which would forget what it has dropped."""
    return [secrets.token_hex(8)] * request.salvage


class _BackupSource:
    def __init__(
        self, request: RestoreRequest, _stack: ExitStack, warn: Callable[[str], None]
    ) -> None:
        self._warn, self._partitions = warn, request.partitions
        self._on_mismatch = (lambda error: warn(str(error))) if request.allow_mismatch else None
        self._attempt = _attempt(request)
        self._backup = request.sources[0]
        self._chain = chain_to(
            choose(request.sources[0], request.at_ms), checks_files=not request.salvage
        )
        self.again = f" with --at '{moment(time_of(self._chain[-1])).partition(' (')[0]}'"
        """Under `flo backup follow`, or for '2h ago', the same command would take a later restore
        point."""
        self.name = self._chain[-1].name
        """Has the digest of the manifest, which has those of all other files."""

    def keyring(self) -> list[str]:
        return []

    def build(
        self, staging: StagingDirectory, stack: ExitStack, stage: Stage
    ) -> tuple[ScratchPartitionStores, RestoreReport]:
        if staging.begin([self.name, self._partitions, self._on_mismatch is None, *self._attempt]):
            self._warn(_GOING_ON)
        total = sum(size for path in self._chain for _, size in read_manifest(path).files)
        with stage("restored", total, "bytes") as advance:
            if self._attempt:
                count = read_manifest(self._chain[0]).partition_count
                states = stack.enter_context(ScratchPartitionStores(staging.work, count))
                lost = salvage_backup(states, self._chain, advance, self._warn)
            else:
                replaying = replayed(
                    self._chain, staging.work, advance, on_mismatch=self._on_mismatch
                )
                states, lost = stack.enter_context(replaying), []
        apply_later_revocations(states, self._backup, self._chain[-1], self._warn)
        return states, RestoreReport(manifest=str(self._chain[-1]), lost=lost)


class _NodeDirectorySource:
    def __init__(
        self, request: RestoreRequest, stack: ExitStack, warn: Callable[[str], None]
    ) -> None:
        self._warn, self._partitions = warn, request.partitions
        members = [each for path in request.sources for each in member_directories(path).values()]
        given = [*request.sources, *filter(is_founded, members)]
        resolved = {each.resolve(): each for each in given}
        paths = list(resolved.values())
        for folder in [each for path in paths for each in damaged_folders(path)]:
            if is_founded(folder) and folder.resolve() not in resolved:
                warn(
                    f"{folder} is not used: unless its node was repaired since, it may have the "
                    "latest writes, so pass it too"
                )
        self._copies = NodeDirectoryRestorer(
            paths,
            stack,
            warn,
            allow_empty=request.allow_empty,
            stop_before=dict(request.stop_before),
            salvage=request.salvage,
        )
        self._attempt = _attempt(request)
        self.again = ""
        self.name = " ".join(sorted(str(each.resolve()) for each in paths))

    def keyring(self) -> list[str]:
        return self._copies.keyring()

    def build(
        self, staging: StagingDirectory, stack: ExitStack, stage: Stage
    ) -> tuple[ScratchPartitionStores, RestoreReport]:
        copies = self._copies
        copies.choose()
        if staging.begin([copies.identity, self._partitions, *self._attempt]):
            self._warn(_GOING_ON)
        states = stack.enter_context(ScratchPartitionStores(staging.work, copies.partition_count))
        with stage("restored", copies.entries, "entries") as advance:
            return states, RestoreReport(
                copies=copies.build(states, advance), dropped=copies.dropped, lost=copies.lost
            )


def _write(
    request: RestoreRequest,
    states: ScratchPartitionStores,
    report: RestoreReport,
    staging: StagingDirectory,
    stage: Stage,
    *,
    keyring: list[str],
) -> RestoreReport:
    count = request.partitions or states.partition_count
    api_keys = states.api_keys()
    report = report._replace(
        at_ms=states.at_ms,
        partitions=count,
        replication=effective_replication(request.replication, len(request.folders)),
        is_closed=api_keys is not None and api_keys.is_closed,
        key_names=[] if api_keys is None else [each.name for each in api_keys.keys],
        has_secrets=_has_secrets(states),
    )
    is_placed_anew = count != states.partition_count
    with ExitStack() as stack:
        if is_placed_anew:
            size = sum(each.live_bytes for each in states.stores.values())
            with stage("placed", 0, "objects") as advance:
                placing = repartitioned(
                    states,
                    count,
                    staging.placed,
                    advance,
                    drop_runs=request.drop_runs,
                    processes=request.processes or default_count(size),
                )
                states, objects, dropped_runs = stack.enter_context(placing)
            report = report._replace(objects=objects, dropped_runs=dropped_runs)
        parameters = BootstrapParameters(request.members or _ALONE, request.replication, count)
        paths = {node: staging.result / name for node, name in request.folders.items()}
        total = sum(each.used_bytes for each in states.stores.values())
        with stage("wrote", total, "bytes") as advance:
            cluster_id = write_directories(
                states, parameters, paths, advance, keyring=keyring, spend=is_placed_anew
            )
    return report._replace(cluster_id=cluster_id)


def _has_secrets(states: ScratchPartitionStores) -> bool:
    """Whether a namespace has sealed secrets; it reads one system key of each."""
    head, home = system_namespace(b""), system_key(SECRETS, b"")
    for replica in states.replicas.values():
        with replica.view() as (txn, _):
            after = b""
            while (row := next(keyspace.scan(txn, head, after), None)) is not None:
                namespace = head + row[ROW_KEY_AT][len(head) :].partition(b"\x00")[0]
                if any(keyspace.scan(txn, namespace + b"\x00" + home, b"")):
                    return True
                after = namespace + b"\x01"
    return False

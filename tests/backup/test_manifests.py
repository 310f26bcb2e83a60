"""Properties of manifests, of the reader of logs, and of what --keep deletes."""

import json
import shutil
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.config import node as config
from cluster.control import topology
from flo._backup import files, target
from flo._backup.files import BackupError, BackupFileWriter, DamagedError
from flo._backup.manifests import (
    CONTROL,
    PARTITIONS_MAX,
    PartitionManifest,
    RestorePoint,
    Snapshot,
    read_manifest,
    stamp_of,
    time_of,
    write_manifest,
)
from flo._backup.recorder import SKEW_MS, time_of_cut
from flo._backup.sets import chain_to, choose, entries_of, finished_sets
from flo._backup.target import TargetDirectory
from flo.wire.crc import crc32
from flo.wire.messages.backup import RECORD_HEAD

NOW_MS = 1_800_000_000_000
_ODD = [None, True, -1, 1 << 63, 1.5, "", "../x", f"/{'0' * 32}.log", [], {}, [[]], {"file": 1}]


@pytest.fixture(autouse=True, scope="module")
def unsynced():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(files.os, "fsync", lambda _: None)
        yield


@contextmanager
def _folder():
    with TemporaryDirectory() as name:
        yield Path(name)


def _publish(folder, at_ms, suffix, data):
    with BackupFileWriter(folder / "new.part") as file:
        file.write(data)
        return file.publish(stamp_of(at_ms), suffix)


def _cut(folder, at_ms, before=None, logs=(b"", b"")):
    log = _publish(folder, at_ms, ".log", b"".join(logs))
    snapshot = None if before else Snapshot(_publish(folder, at_ms, ".snapshot", b"s").name, 1, 1)
    numbers = [*range(len(logs) - 1), CONTROL]
    parts = [
        PartitionManifest(n, 9, 1, 7, len(each), "", snapshot)
        for n, each in zip(numbers, logs, strict=True)
    ]
    previous = before.path.name if before else ""
    return write_manifest(
        folder, RestorePoint("id", len(logs) - 1, at_ms, previous, log.name, tuple(parts))
    )


@given(st.integers(0, 2**47), st.integers(1, 40))
def test_a_manifest_reads_as_it_was_written(at_ms, partitions):
    with _folder() as folder:
        first = _cut(folder, at_ms, logs=[b"x"] * (partitions + 1))
        second = _cut(folder, at_ms + 1, first, logs=[b""] * (partitions + 1))
        assert [read_manifest(each) for each in chain_to(second.path)] == [first, second]
        assert time_of(first.path) == at_ms
        assert first.path.name < second.path.name


def _places(value):
    """Every container in a JSON value, with each of its keys."""
    if isinstance(value, dict | list):
        for key in list(value) if isinstance(value, dict) else range(len(value)):
            yield value, key
            yield from _places(value[key])


def test_an_odd_value_in_any_field_is_refused_or_harmless(tmp_path):
    cut = _cut(tmp_path, NOW_MS)
    content, harmless = json.loads(cut.path.read_text()), set()
    for holder, key in _places(content):
        right = holder[key]
        for holder[key] in _ODD:
            path = _publish(tmp_path, NOW_MS, ".json", json.dumps(content).encode())
            try:
                read_manifest(path)
            except DamagedError as error:
                assert str(error).startswith(str(path))  # noqa: PT017
            else:
                harmless |= {key} if holder[key] != right else set()
        holder[key] = right
    assert harmless == {"release", "cluster_id", "digest", "directories"}


@pytest.mark.parametrize("numbers", [[CONTROL, 0], [0, 0], [1], [], [0, CONTROL, CONTROL]])
def test_a_manifest_has_each_partition_once_and_in_order(tmp_path, numbers):
    cut = _cut(tmp_path, NOW_MS)
    parts = tuple(cut.parts[0]._replace(partition=each) for each in numbers)
    with pytest.raises(DamagedError, match="does not list 1 partitions"):
        read_manifest(write_manifest(tmp_path, cut._replace(parts=parts)).path)


@given(st.binary() | st.sampled_from([b"[" * 100_000, b" " * (5 << 20), b"9" * 5000, b"null"]))
def test_other_content_is_no_manifest(data):
    with _folder() as folder, pytest.raises(DamagedError, match=r"is not a (backup )?manifest"):
        read_manifest(_publish(folder, NOW_MS, ".json", data))


_ENTRIES = st.lists(st.tuples(st.integers(1, 2**40), st.binary(min_size=1)), max_size=4)


@given(st.lists(_ENTRIES, min_size=2, max_size=4), st.integers())
def test_the_reader_of_logs_gives_what_was_written_or_refuses(partitions, seed):
    logs = [
        b"".join(RECORD_HEAD.pack(term, len(data), crc32(data)) + data for term, data in entries)
        for entries in partitions
    ]
    with _folder() as folder:
        cut = _cut(folder, NOW_MS, logs=logs)
        pairs = zip(cut.parts, partitions, strict=True)
        written = [(part, *entry) for part, entries in pairs for entry in entries]
        assert list(entries_of(cut)) == written
        path, whole, rng = folder / cut.log, b"".join(logs), Random(seed)
        for at in rng.sample(range(len(whole)), min(len(whole), 10)):
            path.write_bytes(whole[:at])
            with pytest.raises(DamagedError, match=cut.log):
                list(entries_of(cut))
            changed = bytearray(whole)
            changed[at] ^= 1 << rng.randrange(8)
            path.write_bytes(changed)
            with suppress(DamagedError):  # Terms are left to the digest of the file.
                assert [each[::2] for each in entries_of(cut)] == [each[::2] for each in written]


_SETS = st.lists(
    st.tuples(st.sampled_from([0, 0, 0, 1000, -1000]), st.lists(st.integers(1, 9), min_size=1)),
    min_size=1,
    max_size=6,
)
"""For each set, how wrong its clock was, and the time before each restore point."""


def _fill(directory, sets):
    now_ms, times = NOW_MS, []
    for number, (wrong_ms, pauses) in enumerate(sets):
        folder, cut = directory / stamp_of(NOW_MS + number), None
        folder.mkdir()
        for pause in pauses[:4]:
            now_ms += pause
            cut = _cut(folder, now_ms + wrong_ms, cut)
            times.append(cut.at_ms)
    return times


def _restorable(directory, at_ms):
    try:
        return chain_to(choose(directory, at_ms))
    except DamagedError:
        raise
    except BackupError:
        return None


@given(_SETS, st.integers(0, 60))
def test_keep_deletes_nothing_that_a_restore_within_it_needs(sets, keep_ms):
    with _folder() as directory, TargetDirectory(directory) as writer:
        times = _fill(directory, sets)
        since_ms = times[-1] - keep_ms
        moments = [None, since_ms, *(each for each in times if each >= since_ms)]
        before = [_restorable(directory, each) for each in moments]
        deleted = writer.remove_before(since_ms)
        assert [_restorable(directory, each) for each in moments] == before
        assert len(list(directory.iterdir())) == len(sets) - deleted
        if not any(wrong_ms for wrong_ms, _ in sets):
            assert sum(time_of(each[0]) <= since_ms for each in finished_sets(directory)) <= 1


def test_keep_deletes_nothing_for_a_set_that_has_lost_a_file(tmp_path):
    times = _fill(tmp_path, [(0, [1]), (0, [1])])
    next(choose(tmp_path).parent.glob("*.snapshot")).unlink()
    with TargetDirectory(tmp_path) as writer:
        assert writer.remove_before(times[-1]) == 0
    assert chain_to(choose(tmp_path, times[0]))


def test_the_client_has_the_numbers_of_the_server():
    assert (CONTROL, PARTITIONS_MAX) == (topology.CONTROL, config.PARTITIONS_MAX)


def test_an_interrupted_deletion_leaves_no_broken_set_and_is_finished_later(tmp_path, monkeypatch):
    def interrupted(folder):
        next(folder.glob("*.snapshot")).unlink()
        raise KeyboardInterrupt

    times = _fill(tmp_path, [(0, [1, 1]), (0, [1])])
    with TargetDirectory(tmp_path) as writer:
        with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):  # noqa: PT012
            patch.setattr(target.shutil, "rmtree", interrupted)
            writer.remove_before(times[-1])
        assert finished_sets(tmp_path) == [[choose(tmp_path)]]
        writer.remove_before(times[-1])
    assert list(tmp_path.iterdir()) == [choose(tmp_path).parent]


def test_the_log_of_an_interrupted_cut_is_no_lost_manifest(tmp_path):
    first = _cut(tmp_path, NOW_MS)
    with target.new_log(tmp_path) as file:
        file.publish(stamp_of(NOW_MS + 9), ".log")
        killed = shutil.copytree(tmp_path, tmp_path / "killed")
    assert choose(killed) == first.path.parent / "killed" / first.path.name
    with target.new_log(killed):
        second = _cut(killed, NOW_MS + 1, first)
    assert choose(killed) == second.path
    assert len(list(killed.glob("*.log"))) == 2


@pytest.mark.parametrize(
    ("stamps", "own", "expected"),
    [
        pytest.param([3, 5, 4], 9, 5, id="all are right"),
        pytest.param([3, 5, 4], -SKEW_MS // 2, 5, id="a small skew"),
        pytest.param([3, 10**9, 4], 9, 4, id="a node is ahead"),
        pytest.param([10**9] * 3, 9, 9, id="all partitions are ahead"),
        pytest.param([3, 5, 4], 10**9, 5, id="this machine is ahead"),
        pytest.param([3, 10**9, 4], 10**9, 4, id="this machine is ahead with its node"),
        pytest.param([-(10**9), 5, 4], 9, 5, id="a node is behind"),
    ],
)
def test_the_time_of_a_cut(stamps, own, expected):
    assert time_of_cut(stamps, own) == expected

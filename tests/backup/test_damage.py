"""A backup that is damaged or foreign is refused, with the name of the file."""

import asyncio
import json
import shutil
from hashlib import blake2b
from random import Random

import pytest

from cluster.state.checksum import seal
from cluster.state.store import Table
from flo._backup import checking
from flo._backup.manifests import read_manifest
from flo._backup.sets import choose, finished_sets, manifests_of
from flo._backup.target import TargetDirectory
from flo._util.display import moment, now_ms
from flo.wire.crc import crc32
from flo.wire.messages.backup import RECORD_HEAD, RestorePointCreate
from tests.backup.client_kit import checked, cluster_of, flo, following, once, tapped
from tests.support.waiting import until

IN_SNAPSHOT, IN_LOG = b"a value in the snapshot", b"a value in the log"


async def _make(folder):
    async with cluster_of(folder / "other") as other:
        await other.create(folder / "foreign")
    async with cluster_of(folder, partition_count=1) as node:
        await node.create(folder / "backups")
        await node.put({"early": IN_SNAPSHOT})
        await node.create(folder / "backups")
        await node.put({"late": IN_LOG})
        async with following(node, folder / "backups") as follower:
            await follower.step()
            await follower.step()


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    folder = tmp_path_factory.mktemp("made")
    asyncio.run(_make(folder))
    return folder


@pytest.fixture
def backups(made, tmp_path):
    """A set with one restore point, and one with three."""
    return shutil.copytree(made / "backups", tmp_path / "backups")


def _cuts(backups):
    return [read_manifest(path) for path in finished_sets(backups)[-1]]


def _file(backups, kind):
    first, middle, last = _cuts(backups)
    return {
        "snapshot": first.files[0][0],
        "control": first.files[1][0],
        "log": middle.files[0][0],
        "first manifest": first.path,
        "middle manifest": middle.path,
        "last manifest": last.path,
    }[kind]


def _refusals(backups, *, replay=False):
    """What `check` and `restore` say."""
    new, said = backups.with_name("new"), []
    for words in (["backup", "check"] + ["--replay"] * replay, ["restore", "--data-dir", new]):
        ran = flo(*words, backups)
        assert (ran.exit_code, ran.stdout) == (1, ""), ran.stderr
        said.append(ran.stderr)
    assert not (new / "founding.json").exists()
    return said


def _flipped(data, at):
    return data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]


def _store(path, data):
    """In place of a file, under the name that its content has."""
    path.unlink()
    name = f"{path.name.rpartition('-')[0]}-{blake2b(data, digest_size=16).hexdigest()}"
    new = path.with_name(name + path.suffix)
    new.write_bytes(data)
    return new


def _forge(path, data):
    """Changes a file, and all digests that would tell."""
    names = {path.name: (new := _store(path, data)).name}
    for manifest in manifests_of(path.parent):
        content = manifest.read_bytes()
        for old, name in names.items():
            content = content.replace(old.encode(), name.encode())
        names[manifest.name] = _store(manifest, content).name
    return new


_HARMS = {
    "flipped": lambda path, data: path.write_bytes(_flipped(data, len(data) // 2)),
    "truncated": lambda path, data: path.write_bytes(data[:-1]),
    "empty": lambda path, _: path.write_bytes(b""),
    "longer": lambda path, data: path.write_bytes(data + b"\n"),
    "missing": lambda path, _: path.unlink(),
    "renamed": lambda path, _: path.rename(f"{path}.old"),
    "foreign": lambda path, data: path.write_bytes(Random(1).randbytes(len(data))),
    "folder": lambda path, _: path.unlink() or path.mkdir(),
}


def test_an_intact_backup(backups):
    last = _cuts(backups)[-1]
    nbytes = sum(path.stat().st_size for path in backups.glob("*/*"))
    expected = {"sets": 2, "cuts": 4, "bytes": nbytes, "last_ms": last.at_ms}
    assert checked(backups) == {**expected, "compared_cuts": 0}
    assert checked(backups, "--replay") == {**expected, "compared_cuts": 3}
    assert checked(last.path.parent)["cuts"] == 3
    sets = json.loads(flo("--format", "json", "backup", "list", backups).stdout)["sets"]
    assert [each["cuts"] for each in sets] == [1, 3]
    assert sets[-1]["last_ms"] == last.at_ms


@pytest.mark.parametrize(
    "kind", ["snapshot", "control", "log", "first manifest", "middle manifest", "last manifest"]
)
def test_each_harm_to_each_file(backups, kind):
    path = _file(backups, kind)
    data = path.read_bytes()
    for name, harm in _HARMS.items():
        harm(path, data)
        # Nothing else has the digest of the last manifest.
        is_lost = kind == "last manifest" and name in ("missing", "renamed")
        shown = path.with_name(f"{path.name[:20]}-*.json") if is_lost else path
        of_check, of_restore = _refusals(backups)
        assert of_check.startswith(f"flo: {shown} "), name
        assert len(of_check.splitlines()) == 2, "no other file is blamed"
        assert of_restore.startswith(f"flo: {shown} "), name
        for each in path.parent.glob(f"{path.name}*"):
            each.rmdir() if each.is_dir() else each.unlink()
        path.write_bytes(data)


def test_an_earlier_cut_is_taken_only_on_request(backups):
    (old,), (first, *later) = finished_sets(backups)
    at = moment(read_manifest(old).at_ms)
    for path in (first, *later):
        path.unlink()
    assert all("-*.json is missing" in each for each in _refusals(backups))
    assert choose(backups, read_manifest(old).at_ms) == old
    assert at.partition(" (")[0] in flo("backup", "check", old.parent).stdout


def test_a_manifest_under_the_name_of_another_time(backups):
    path = _file(backups, "last manifest")
    later = path.rename(path.with_name(f"3{path.name[1:]}"))
    assert all(f"{later} was renamed" in each for each in _refusals(backups))


@pytest.mark.parametrize("what", ["set", "first manifest", "last manifest"])
def test_what_is_of_another_cluster(made, backups, what):
    foreign = choose(made / "foreign")
    if what == "set":
        path = shutil.copytree(foreign.parent, backups / "30000101T000000.000Z") / foreign.name
    elif what == "first manifest":
        path = shutil.copy(foreign, choose(backups).parent)
    else:
        content = json.loads(foreign.read_text()) | {"at_ms": 32_503_680_000_000}
        path = shutil.copy(foreign, choose(backups).with_name("30000101T000000.000Z-0.json"))
        path = _store(path, json.dumps(content).encode())
    assert all(f"flo: {path} belongs to cluster" in each for each in _refusals(backups))


def test_a_later_format_names_its_release(backups):
    path = _store(choose(backups), b'{"format": 2, "release": "3.1.0"}')
    assert all(f"{path} has a later format: use Flo 3.1.0" in each for each in _refusals(backups))


def test_check_names_all_damaged_files_up_to_a_limit(backups, monkeypatch):
    paths = [choose(backups, _cuts(backups)[0].at_ms - 1)]
    paths += [_file(backups, kind) for kind in ("snapshot", "log", "last manifest")]
    for path in paths:
        path.write_bytes(b"?")
    lines = flo("backup", "check", backups).stderr.splitlines()
    assert [line.split()[1] for line in lines[:-1]] == [str(each) for each in paths]
    monkeypatch.setattr("flo.cli.backup.reading._FAULTS_MAX", 2)
    error = json.loads(flo("--format", "json", "backup", "check", backups).stderr)["error"]
    assert error["code"] == "BACKUP_DAMAGED"
    assert [str(each) in error["message"] for each in paths] == [True, True, False, False]
    assert error["message"].endswith("further files are damaged")


def test_a_set_that_is_deleted_during_the_check_is_no_fault(backups, monkeypatch):
    verify = checking.verify

    def pruning(*arguments):
        with TargetDirectory(backups) as target:
            target.remove_before(now_ms())
        verify(*arguments)

    monkeypatch.setattr(checking, "verify", pruning)
    assert checked(backups, "--replay")["sets"] == 1


def test_what_is_no_backup(tmp_path):
    for command in ("check", "list"):
        assert "has no complete backup" in flo("backup", command, tmp_path).stderr
        ran = flo("backup", command, tmp_path / "absent")
        assert ran.exit_code == 1
        assert "absent" in ran.stderr


def test_replay_finds_a_flipped_bit_in_a_snapshot(backups):
    path = _file(backups, "snapshot")
    data = path.read_bytes()
    path = _forge(path, _flipped(data, data.index(IN_SNAPSHOT)))
    assert all(path.name in each for each in _refusals(backups))


def test_replay_finds_a_flipped_bit_in_a_log(backups):
    path = _file(backups, "log")
    data = path.read_bytes()
    term, length, _ = RECORD_HEAD.unpack_from(data, at := _record_with(data, IN_LOG))
    flipped = _flipped(data, data.index(IN_LOG))
    entry = flipped[at + RECORD_HEAD.size :][:length]
    head = RECORD_HEAD.pack(term, length, crc32(entry))
    for content in (flipped, flipped[:at] + head + flipped[at + len(head) :]):
        path = _forge(path, content)
        assert all(path.name in each for each in _refusals(backups))


def _record_with(data, value):
    at = 0
    while (end := at + RECORD_HEAD.size + RECORD_HEAD.unpack_from(data, at)[1]) < data.index(value):
        at = end
    return at


@pytest.mark.long
def test_no_flipped_bit_of_an_entry_ends_in_a_traceback(backups):
    path = _file(backups, "log")
    data = path.read_bytes()
    term, length, _ = RECORD_HEAD.unpack_from(data, at := _record_with(data, IN_LOG))
    begin, end = at + RECORD_HEAD.size, at + RECORD_HEAD.size + length
    for place in range(length):
        entry = _flipped(data[begin:end], place)
        head = RECORD_HEAD.pack(term, length, crc32(entry))
        path = _forge(path, data[:at] + head + entry + data[end:])
        ran = flo("backup", "check", path.parent, "--replay")
        assert ran.exit_code == 0 or path.name in ran.stderr, place


async def test_replay_finds_a_follower_whose_state_differs_from_its_leaders(tmp_path, monkeypatch):
    # Earlier releases stored a restore point without restoring it.
    monkeypatch.setattr("flo.cli.backup.commands.has_server", lambda: False)
    async with cluster_of(tmp_path, 3, partition_count=1) as cluster:
        await cluster.put({"early": IN_SNAPSHOT})
        replicas = [core.partitions[0].replica for core in cluster.running.values()]

        async def diverge(_):
            """After the snapshot and on all nodes, since the one that gave it may lead by now."""
            for replica in replicas:
                with replica._store.write() as txn:
                    txn.put(Table.KV, b"\xff stray", seal(b"\xff stray", bytes(32)))
            # A replica sees the stray row once it has stored a change of its own.
            before = max(each.applied_index for each in replicas)
            await cluster.put({"late": IN_LOG})
            await until(lambda: all(each.applied_index > before for each in replicas))
            for replica in replicas:
                replica.flush()

        with tapped(
            once(
                lambda asked: isinstance(asked, RestorePointCreate) and asked.with_digests, diverge
            )
        ):
            await cluster.create(tmp_path / "backups")
    for said in _refusals(tmp_path / "backups"):
        assert "partition 0 that does not match" in said
        assert _file_name(tmp_path / "backups") in said
    ran = flo(
        "restore", tmp_path / "backups", "--data-dir", tmp_path / "anyway", "--allow-mismatch"
    )
    assert (ran.exit_code, "partition 0 that does not match" in ran.stderr) == (0, True)
    assert (tmp_path / "anyway" / "founding.json").exists()


def _file_name(backups):
    return _cuts(backups)[0].parts[0].snapshot.file

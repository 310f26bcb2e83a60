"""A flipped bit or a zeroed block in a state gives an error or the right answer."""

import json
import subprocess
import sys
from contextlib import closing, suppress
from itertools import product
from random import Random
from zlib import crc32

import pytest

from cluster.primitives.kv import keyspace
from cluster.state.checksum import seal
from cluster.state.errors import CorruptState
from cluster.state.store import verified_reads, verified_writes
from cluster.storage.lmdb_store import LmdbStore
from cluster.storage.verified_table import LARGE_BYTES
from tests.support.processes import child_environment
from tests.unit.storage import damage_kit
from tests.unit.storage.damage_kit import PAGE, ROWS

SAFE = {"harmless", "some rows refused", "state refused"}


@pytest.mark.extended
@pytest.mark.parametrize("count", [120, pytest.param(1500, marks=pytest.mark.nightly)])
@pytest.mark.parametrize(
    ("mode", "allowed"),
    [("start", SAFE), ("keys", SAFE), ("running", {*SAFE, "crash", "wrong"})],
    ids=["before a start", "keys, at any time", "a full check finds the rest"],
)
def test_random_damage(tmp_path, mode, allowed, count):
    command = [sys.executable, damage_kit.__file__, tmp_path, mode, str(count), "3"]
    outcomes = json.loads(subprocess.check_output(command, env=child_environment()))
    assert set(outcomes) <= allowed, outcomes
    assert outcomes["some rows refused"] > count / 5


@pytest.fixture
def store(tmp_path):
    with closing(LmdbStore(tmp_path, boot_id="boot")) as store:
        yield store


def fill(store, keys, value=b"value"):
    with store.write() as txn:
        verified_writes(txn).put_all(ROWS, [(key, seal(key, value)) for key in keys])


def overwrite(store, old, new):
    with (store.path / "data.mdb").open("r+b") as file:
        content = file.read()
        assert old in content
        file.seek(0)
        file.write(content.replace(old, new))


@pytest.mark.parametrize("damaged", [b"key-5", b"key-0", b"kez-4"])
def test_nothing_passes_over_a_damaged_key(store, damaged):
    fill(store, [b"key-2", b"key-4", b"key-6"])
    overwrite(store, b"key-4", damaged)
    for act in (
        lambda txn: txn.get(ROWS, b"key-4"),
        lambda txn: next(txn.scan(ROWS, b"key-3")),
        lambda txn: next(txn.scan_back(ROWS, b"key-4")),
        lambda txn: txn.delete(ROWS, b"key-4"),
        lambda txn: txn.put(ROWS, b"key-4", seal(b"key-4", b"")),
        lambda txn: txn.put(ROWS, damaged, seal(damaged, b"")),
    ):
        with pytest.raises(CorruptState), store.write() as txn:
            act(verified_writes(txn))


def test_no_damaged_key_lets_a_write_misplace_a_row(store):
    keys = [b"key-%02d" % number for number in range(0, 24, 2)]
    rows = {key: seal(key, bytes(600)) for key in keys}
    fill(store, keys, bytes(600))
    accepted = 0
    for victim, wrong in product(keys, [b"key-%02d" % number for number in range(0, 25, 3)]):
        overwrite(store, victim + rows[victim], wrong + rows[victim])
        for number, count in product(range(24), (1, 5)):
            new = [b"key-%02d" % number + b"+" * more for more in range(count)]
            with suppress(CorruptState, InterruptedError), store.write() as txn:
                verified_writes(txn).put_all(ROWS, [(key, seal(key, b"")) for key in new])
                found = [victim if row == rows[victim] else key for key, row in txn.scan(ROWS, b"")]
                assert found == sorted({*keys, *new}), (victim, wrong)
                accepted += 1
                raise InterruptedError  # Rolls back.
        overwrite(store, wrong + rows[victim], victim + rows[victim])
    assert accepted > 2000


def test_an_intact_store_is_never_taken_for_damaged(store):
    rng, model = Random(1), {}
    for turn in range(60):
        with store.write() as stored:
            txn = verified_writes(stored)
            for _ in range(6):
                first, step = rng.randrange(400), rng.choice([1, 1, 7, -1])
                keys = [b"%0200d" % ((first + step * n) % 400) for n in range(rng.randrange(60))]
                if rng.random() < turn / 50:
                    assert all(txn.delete(ROWS, key) == bool(model.pop(key, 0)) for key in keys)
                else:
                    sizes = rng.choices([0, 900, LARGE_BYTES], k=len(keys))
                    rows = dict(zip(keys, map(seal, keys, map(bytes, sizes)), strict=True))
                    txn.put_all(ROWS, rows.items())
                    model |= rows
                assert all(txn.get(ROWS, key) == model.get(key) for key in keys)
            assert list(txn.scan(ROWS, b"")) == sorted(model.items())
        assert store.check_pages(None) is None


def test_a_large_neighbour_is_read_once_and_its_key_every_time(store):
    fill(store, [b"key-2", b"key-4", b"key-5"], b"first" + bytes(LARGE_BYTES))
    for _ in range(2):
        with store.read() as txn:
            assert not any(verified_reads(txn).get(ROWS, key) for key in (b"key-3", b"key-6"))
        overwrite(store, b"irst", b"irst!")
    overwrite(store, b"key-4", b"key-5")
    with pytest.raises(CorruptState, match="order"), store.read() as txn:
        verified_reads(txn).get(ROWS, b"key-4")


def test_long_keys_whose_first_pieces_have_the_same_crc_are_no_damage(store):
    pieces = [each + crc32(each).to_bytes(4, "little") for each in (b"a" * 476, b"b" * 476)]
    assert crc32(pieces[0]) == crc32(pieces[1])
    with store.write() as txn:
        for piece in pieces:
            keyspace.put(txn, piece + b"end", keyspace.Record(1, 0, b""))
    with store.read() as txn:
        assert keyspace.get(verified_reads(txn), pieces[0] + b"other") is None


def test_a_damaged_name_of_a_table_does_not_empty_it(tmp_path):
    store = LmdbStore(tmp_path, boot_id="boot")
    store.close()
    overwrite(store, b"elements", b"elementr")
    with pytest.raises(CorruptState, match="name of a table"):
        LmdbStore(tmp_path, boot_id="boot")


def test_rows_beside_a_damaged_leaf_are_served_at_every_start(store):
    fill(store, [b"key-%04d" % number for number in range(3000)])
    content = (store.path / "data.mdb").read_bytes()
    page = content.index(b"key-1500" + seal(b"key-1500", b"value")) // PAGE * PAGE
    overwrite(store, content[page : page + PAGE], bytes(PAGE))
    assert store.check_pages(0) is None, "it is beyond the budget"
    assert "table ELEMENTS: page" in store.check_pages(None)
    assert store.check_pages(0)
    with store.read() as stored:
        txn = verified_reads(stored)
        with pytest.raises(CorruptState):
            list(txn.scan(ROWS, b""))
        assert all(txn.get(ROWS, key) for key in (b"key-0000", b"key-2999"))

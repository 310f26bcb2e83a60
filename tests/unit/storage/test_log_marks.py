"""With marks, a log either opens with all that was synced, or is refused."""

from random import Random

import pytest

from cluster.storage.log_marks import PEERS_MAX, WalSyncPosition, WalSyncPositions
from cluster.storage.wal import Wal
from cluster.storage.wal_errors import WalDamaged
from tests.support.memory_files import MemoryStorage
from tests.unit.storage.wal_kit import ONE, SMALL, append, image, stored, sync


def _written(count):
    """The files after each batch, and the file of the marks."""
    storage, file, images = MemoryStorage(), MemoryStorage().create("marks"), []
    wal = Wal.open(storage, SMALL, marks=WalSyncPositions(file))
    for _ in range(count):
        append(wal.group(1), 1, nbytes=200)
        sync(wal)
        images.append(image(storage))
    return images, file


def test_no_damage_shortens_the_log_unnoticed():
    refused = 0
    for seed in range(300):
        rng = Random(seed)
        images, file = _written(rng.randint(1, 20))
        files = dict(images[-1])
        name = rng.choice(sorted(files))
        data, at = files.pop(name), rng.randrange(SMALL.segment_bytes)
        older = rng.choice(images).get(name, bytes(len(data)))
        flipped = bytes([data[at] ^ 1]) + data[at + 1 :]
        rest = rng.choice([None, b"", bytes(len(data) - at), older[at:], flipped])
        if rest is not None:
            files[name] = data[:at] + rest
        storage = stored(files)
        try:
            wal = Wal.open(storage, SMALL, marks=WalSyncPositions(file))
        except WalDamaged:
            refused += 1
            assert image(storage) == files
        else:
            assert wal.group(1).last_index == len(images), seed
    assert 100 < refused < 300


def test_a_short_segment_is_proof_although_the_mark_is_old():
    (files,), file = _written(1)
    with pytest.raises(WalDamaged, match="had 2048 bytes"):
        Wal.open(stored({ONE: files[ONE][:1000]}), SMALL, marks=WalSyncPositions(file))


def test_a_file_that_ends_within_a_batch_is_proof_without_a_mark():
    (files,), _ = _written(1)
    with pytest.raises(WalDamaged, match="ends within a batch"):
        Wal.open(stored({ONE: files[ONE][:150]}), SMALL, marks=WalSyncPositions(None))


def test_a_torn_batch_is_dropped_and_logged_once(caplog):
    (_, files), file = _written(2)[0], _written(1)[1]
    storage = stored({ONE: files[ONE][:450].ljust(SMALL.segment_bytes, b"\0")})
    for _ in range(2):
        assert Wal.open(storage, SMALL, marks=WalSyncPositions(file)).group(1).last_index == 1
    assert caplog.text.count("dropped an incomplete batch") == 1


def test_marks_of_peers_are_bounded_and_a_damaged_one_is_skipped():
    file = MemoryStorage().create("marks")
    marks = WalSyncPositions(file)
    told = [WalSyncPosition(number.to_bytes(16), 1, 0, number) for number in range(PEERS_MAX + 1)]
    for mark in told:
        marks.note_peer(mark)
    assert set(WalSyncPositions(file).peers.values()) == set(told[1:])
    file.write_at(3 * 64, b"x")
    assert set(WalSyncPositions(file).peers.values()) == set(told[2:])

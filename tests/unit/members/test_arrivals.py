"""A moved directory is told from a clone, however often either moves or renews its identity."""

from copy import deepcopy
from random import Random

from cluster.membership.duplicates import Arrival, judge_arrival
from cluster.storage.log_marks import MOVES_MAX, WalSyncPosition, WalSyncPositions
from tests.support.memory_files import MemoryStorage


class Directory:
    def __init__(self, rng):
        self.file = MemoryStorage().create("marks")
        self.incarnation = rng.randbytes(16)
        self.run(rng, moves=True)

    def run(self, rng, *, moves):
        marks = WalSyncPositions(self.file)
        if moves:
            marks.note_address(self.incarnation, rng.getrandbits(32) + 1)
        marks.note_synced(marks.batch + rng.randint(1, 100), 1, 1)
        self.moves = marks.moves
        self.mark = WalSyncPosition(
            self.incarnation, 1, 0, marks.batch, marks.address, marks.moved_at
        )

    def judged_by(self, mark, told=(), running=()):
        known = {mark.incarnation: mark}
        return judge_arrival(self.mark, self.moves, told, known=known, running=running)


def test_a_moved_node_is_accepted_by_peers_that_missed_any_number_of_moves():
    rng = Random(1)
    node, seen = Directory(rng), []
    for _ in range(2 * MOVES_MAX):
        seen.append(node.mark)
        node.run(rng, moves=rng.random() < 0.8)
        if rng.random() < 0.1:
            node.incarnation = rng.randbytes(16)
        assert Arrival.CLONE not in [node.judged_by(mark) for mark in seen]
    assert len(node.moves) == MOVES_MAX


def test_a_clone_is_refused_once_its_original_has_continued():
    for seed in range(200):
        rng = Random(seed)
        original = Directory(rng)
        clone = deepcopy(original)
        original.run(rng, moves=rng.random() < 0.3)
        for step in range(6):
            clone.run(rng, moves=not step or rng.random() < 0.5)
            assert clone.judged_by(original.mark) is Arrival.CLONE, seed
            if rng.random() < 0.2:
                clone.incarnation = rng.randbytes(16)


def test_a_new_member_of_a_clone_waits_for_the_originals_and_is_then_refused():
    rng = Random(1)
    original, joined = Directory(rng), Directory(rng)
    clone = deepcopy(original)
    clone.run(rng, moves=True)
    assert joined.judged_by(original.mark, [original.mark]) is Arrival.USUAL
    assert joined.judged_by(original.mark, [clone.mark]) is Arrival.MOVED
    assert joined.judged_by(original.mark, [clone.mark], [original.incarnation]) is Arrival.CLONE

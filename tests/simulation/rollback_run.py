"""Nodes return to old copies of their disks, while others are absent, disconnected or restart.

Each put has a key of its own, so the keys in a replica's state and log tell which writes it has.
"""

import re
from copy import copy, deepcopy
from dataclasses import replace
from functools import partial
from random import Random

from cluster.gate.request import ClientRequest, ProtocolLimits
from cluster.repair.rollback import RollbackRecovery
from cluster.state.store import Table
from flo.wire.messages.core import CallContext, KvPut
from flo.wire.status import Refusal
from tests.simulation.node import WITH_MEMBERS, SimData, SimNode
from tests.simulation.world import World
from tests.support.memory_files import Crash
from tests.support.memory_snapshots import MemorySnapshots

STEP_S = 0.05
SETUP = replace(WITH_MEMBERS, is_new_cluster=True, has_marks=True)
_KEY = re.compile(rb"key-\d{6}")


def keys_of(node, number):
    """The keys that a replica knows to be committed, and all that it has synced."""
    with node.replicas[number].view(whole=False) as (txn, _):
        rows = b" ".join([key for key, _ in txn.scan(Table.KV, b"")])
    log, applied = node.wal.group(number), node.replicas[number].applied_index
    known = max(applied, log.commit)
    entries = log.entries(max(applied + 1, log.first_index), max(log.durable_index, applied) + 1)
    found = [(each.index, _KEY.findall(each.data)) for each in entries]
    committed = {key for index, keys in found if index <= known for key in keys}
    committed.update(_KEY.findall(rows))
    return committed, committed.union(*[keys for _, keys in found])


class Recovery(RollbackRecovery):
    def _record(self, text):
        self._data._node.world.reports.append(text)


class RollbackNode(SimNode):
    """Renews its identity and sets replicas aside, like `NodeCore` and `OpenNodeStorage`."""

    diverged = frozenset()

    def __init__(self, *args):
        self.guarded = {}
        super().__init__(*args)

    def _open_marks(self):
        marks = super()._open_marks()
        if marks.reported_batch:
            self.directory.renew_identity()
            marks.note_lost(0)
            marks.sync()
        return marks

    def _remove_leftovers(self):
        for number in self.diverged:
            self.directory.renew_replicas([number])
            self.delete_files(number)
            self.wal.group(number).drop()
        self.diverged = frozenset()
        super()._remove_leftovers()

    def _exchange_marks(self, devices):
        self.devices = devices
        super()._exchange_marks(devices)

    def _assemble(self):
        super()._assemble()
        self.recovery = Recovery(
            self.topology,
            self.partitions,
            SimData(self),
            self.devices,
            handler=self.handler,
            request_turn=self.parts.request_turn,
            lacking=self.parts.upgrade.lacking,
            guarded=self.guarded,
        )
        self.handler.marks.on_rollback = self.recovery.guard_tails

    def tick(self):
        marks, world = self.handler.marks, self.world
        marks.tick()
        self.recovery.tick(delays_elections=marks.delays_elections)
        is_comparing = marks.bypassed and self.recovery.notify_bypassed(marks)
        if is_comparing or not (marks.loss or self.recovery.diverged):
            self.parts.tick()
            return
        world.faults["renewed"] += bool(marks.loss)
        self.diverged = frozenset(self.recovery.diverged)
        for number in self.diverged:
            world.faults["set aside"] += 1
            world.aside |= keys_of(self, number)[1]
            world.known.pop((self.node_id, number), None)
        self.marks.sync()
        world.crash(self.node_id, Crash.PROCESS)
        self.start()


class RollbackRun(World):
    def __init__(self, seed, setup=SETUP):
        self.draw = Random(f"rollback {seed}")
        count = self.draw.choice((3, 3, 5))
        ids = tuple(range(1, count + 1))
        log_bytes_max = self.draw.choice((12_000, 1 << 20))
        super().__init__(
            seed, count, replicas=(ids, ids[::-1]), setup=setup, log_bytes_max=log_bytes_max
        )
        self.nodes = {node: RollbackNode(self, node) for node in ids}
        self.puts, self.acknowledged, self.aside, self.reports = 0, set(), set(), []
        self.known = {}
        """By node and partition: the keys that it knew to be committed, and all that it had."""
        self.is_provable = False
        """Whether an absent node knows that a copy lacks batches. A power cut can lose that."""
        self.overwritten = set()
        """The keys that a replica has given up without knowing them to be committed."""

    def run(self, seconds, *, puts=0.0, until=lambda: False):
        """`puts`: how many there are in each step, on average."""
        for _ in range(round(seconds / STEP_S)):
            self.clock.now += STEP_S
            for pair in self.draw.sample(self.pairs, len(self.pairs)):
                if self.draw.random() < 0.3:
                    self.connect(*pair)
            for node in self.nodes.values():
                if node.alive and self.draw.random() < puts:
                    self.put(node)
                if node.alive:
                    node.tick()
                    node.run_callbacks()
            for link in self.links:
                self.deliver(*link, 100)
                self.notice_losses(*link)
            self.check()
            if until():
                return True
        return False

    def put(self, node):
        def answered(key, answer):
            if not isinstance(answer, Refusal):
                self.acknowledged.add(key)

        self.puts += 1
        key = b"key-%06d" % self.puts
        body, context = KvPut(b"default", key, bytes(150)), CallContext(deadline_ms=1000)
        node.ask(ClientRequest(body, context, ProtocolLimits()), partial(answered, key))

    def check(self):
        """No replica gives up a write that it has known to be committed, unless it is set aside."""
        for node in self.nodes.values():
            assert node.failure is None, f"node {node.node_id}: {node.failure!r}"
            for number in (0, 1) if node.alive else ():
                if number in node.partitions and not node.partitions[number].is_stopped:
                    self._check_keys(node, number)

    def _check_keys(self, node, number):
        log = node.wal.group(number)
        stamp = node.partitions[number], log.commit, log.durable_index, log.last_term
        before, known, had = self.known.get((node.node_id, number), (None, set(), set()))
        if stamp != before:
            committed, held = keys_of(node, number)
            lost = known & self.acknowledged - held  # A committed put may be refused.
            assert not lost, f"node {node.node_id} has lost the committed {sorted(lost)}"
            self.overwritten |= had - held
            self.known[node.node_id, number] = stamp, committed, held

    def _verdict(self, me, other):
        return me.handler.verify(other)

    # --- faults ---

    def stop(self, *nodes):
        for node in nodes:
            if self.nodes[node].alive:
                self.crash(node, self.draw.choice((Crash.PROCESS, Crash.SYNCED)))
                self.nodes[node].guarded.clear()

    def copy_of(self, node_id):
        """A snapshot of its volume, as after a power cut."""
        node = self.nodes[node_id]
        storage = deepcopy(node.storage, {id(self.faults): self.faults})
        storage.crash(self.draw, Crash.SYNCED)
        directory = copy(node.directory)
        directory._storage = storage
        stores = {number: store.rolled_back() for number, store in node.stores.items()}
        snapshots = {}
        for number, each in node.all_snapshots.items():
            new = snapshots[number] = MemorySnapshots(partial(node._store, number), node.note_level)
            new.latest, new.content = each.latest, each.content
        return node.disk._replace(
            storage=storage, directory=directory, stores=stores, snapshots=snapshots
        )

    def put_back(self, node_id, disk):
        self.stop(node_id)
        self.nodes[node_id].disk = disk
        for number in (0, 1):
            self.known.pop((node_id, number), None)

    def _disturb(self, nodes):
        """Restarts that cause elections, or lose what the nodes have only in memory."""
        for _ in range(self.draw.choice((0, 0, 1, 3))):
            chosen = self.draw.sample(nodes, self.draw.choice((1, len(nodes))))
            self.stop(*chosen)
            for node in chosen:
                self.restart(node)
            self.run(self.draw.uniform(0.2, 3), puts=0.1)

    def execute(self):
        """A majority of old copies and lagging nodes serves without the others."""
        draw, ids = self.draw, list(self.node_ids)
        draw.shuffle(ids)
        majority = len(ids) // 2 + 1
        present, absent = ids[:majority], ids[majority:]
        copied = present[: draw.randint(1, majority)]
        self.run(3, puts=0.1)
        self.stop(*present[len(copied) :])
        copies = {}
        for node in copied:
            self.run(draw.uniform(0.1, 2), puts=0.1)
            copies[node] = self.copy_of(node)
        self._disturb(copied + absent)
        self.run(draw.uniform(0.1, 3), puts=draw.choice((0.02, 0.1, 0.5)))
        if draw.random() < 0.5:
            self.parted = {(min(a, b), max(a, b)) for a in present for b in absent}
            for pair in self.parted:
                self.disconnect(*pair)
        else:
            self.stop(*absent)
        for node, disk in copies.items():
            self.put_back(node, disk)
        for node in present:
            self.restart(node)
        own = [self.nodes[node].handler.marks._own for node in copied]
        batches = {each.incarnation: each.first for each in own}
        self.run(draw.uniform(2, 5), puts=draw.choice((0, 0.1, 0.5)))
        self._disturb(present)
        self.stop(*[node for node in copied if draw.random() < 0.3])
        self.parted = set()
        for node in absent:
            self.restart(node)
            marks = self.nodes[node].marks.peers
            self.is_provable |= any(
                marks[it].last > at for it, at in batches.items() if it in marks
            )
            self.run(draw.uniform(0, 3), puts=0.05)
        self._disturb([node for node in ids if self.nodes[node].alive])
        for node in ids:
            self.restart(node)
        assert self.run(90, until=self._has_recovered), "the cluster does not recover"
        self.run(6)
        assert self.run(90, until=self._has_recovered), "the cluster does not recover"
        self._judge()

    def _has_recovered(self):
        for number in (0, 1):
            own = [node.partitions.get(number) for node in self.nodes.values()]
            if any(it is None or it.is_stopped or not it.group.members.is_voter for it in own):
                return False
            ends = {end for it in own for end in (it.group.applied_index, it.group.last_index)}
            if len(ends) > 1 or not any(it.group.is_ready for it in own):
                return False
        return True

    def _judge(self):
        served = set()
        for number in (0, 1):
            digests = {node.partitions[number].digest() for node in self.nodes.values()}
            assert len(digests) == 1, f"the replicas of partition {number} differ"
            served |= keys_of(self.nodes[1], number)[0]
        self.lost = self.overwritten & self.acknowledged - served - self.aside
        is_reported = self.reports or self.aside or not self.is_provable
        assert is_reported or not self.lost, f"no report of {sorted(self.lost)}"

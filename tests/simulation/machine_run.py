"""Changing members on machines that run several, and that crash or are lost as a whole."""

from collections import Counter
from dataclasses import replace
from functools import partial
from random import Random

from cluster.control import changes
from cluster.control.document import CONTROL, LEAVING, NodeRecord
from cluster.membership.registry import MembershipEdit
from tests.simulation.faults import heal
from tests.simulation.member_aims import AIMS
from tests.simulation.member_run import MemberRun
from tests.simulation.member_world import MemberWorld
from tests.simulation.node import peer_address_of
from tests.simulation.plan import Event, plan_of
from tests.simulation.releases import NEXT
from tests.support.memory_files import Crash

NODES_MAX = 9
_EVERY_STEPS = 100
_KEPT = 0.15
"""The share of the usual faults: a move within a machine waits until all voters are well."""


class MachineWorld(MemberWorld):
    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self.machine_of = {}
        """It outlasts the removal of a node."""
        self._voter_counts = {}
        """By version of the plan, and partition."""
        self._counted = set()

    def _plug_in(self, node):
        node.release = NEXT
        super()._plug_in(node)

    def votes(self, configuration):
        """How many each machine has, the most first."""
        machines = Counter(self.machine_of.get(at, at) for at, _ in configuration.voters)
        return sorted(machines.values(), reverse=True)

    def _note(self, document):
        is_new = document.version not in self._documents
        super()._note(document)
        if not is_new:
            return
        self.machine_of |= {at: e.machine for at, e in document.nodes.items() if e.machine}
        for number, each in document.plan.items():
            nodes = each.voters if number == CONTROL else each.nodes
            machines = {self.machine_of.get(node, node) for node in nodes}
            assert len(machines) == len(nodes), f"two replicas on a machine: {each} of {number}"
            self._voter_counts[document.plan_version, number] = each.voter_count

    def check(self):
        super().check()
        for number, seen in self.roll.seen.items():
            for each in seen:
                if (number, each) not in self._counted:
                    self._counted.add((number, each))
                    self._check_votes(number, each)

    def _check_votes(self, number, configuration):
        votes = self.votes(configuration)
        is_exception = votes[0] == 2 and set(votes[1:]) <= {1}
        assert votes[0] == 1 or is_exception, f"machines have {votes} votes in partition {number}"

    def check_step(self, number, before, after):
        """The one step that gives a machine two votes, and the one after it."""
        if self.votes(before)[0] == 2:
            assert self.votes(after)[0] == 1, f"a machine keeps two votes: {before}, {after}"
        elif self.votes(after)[0] == 2:
            self.faults["move within a machine"] += 1
            planned = self._voter_counts.get((after.plan, number), len(before.voters))
            assert len(before.voters) == planned, f"a machine has two votes early: {after}"
            for at, _ in after.voters:
                node = self.nodes.get(at)
                partition = node.partitions.get(number) if node and node.alive else None
                is_old = at in self.document.siblings(self._added(before, after))
                if partition is not None and not is_old:
                    has_answered = partition.group.members.current.entry >= before.entry
                    assert has_answered, f"a machine has two votes while node {at} lags"

    def _added(self, before, after):
        return (set(after.voters) - set(before.voters)).pop().node

    @property
    def is_moving(self):
        return any(
            {at for at, _ in each.voters} != set(self.document.plan[number].voters)
            for number, each in self.roll.committed.items()
        )


def _record(world, machine):
    return NodeRecord(
        address=str(peer_address_of(world.document.next_id)),
        incarnation=f"{world.rng.getrandbits(128):032x}",
        machine=machine,
    )


def _has_capacity(world, count):
    joining = sum(each.change.action == "join" for each in world.orders)
    return len(world.document.nodes) + joining + count <= NODES_MAX


def _any_node(world):
    nodes = world.document.nodes
    return world.rng.choice([at for at in nodes if nodes[at].state != LEAVING])


def add_member(world, node=0):
    if not _has_capacity(world, 1):
        return
    node = node or _any_node(world)
    machine = world.document.nodes[node].machine or f"of-{node}"
    record = _record(world, machine)

    def edit(document):
        return changes.join(changes.set_machine(document, node, machine), record)

    world.order(MembershipEdit(edit, "join"))


def add_machine(world):
    machine = f"new-{world.rng.getrandbits(32)}"
    for _ in range(2 if _has_capacity(world, 2) else 0):
        edit = partial(changes.join, record=_record(world, machine), member_count=2)
        world.order(MembershipEdit(edit, "join"))


def remove_member(world):
    shared = [at for at in world.document.nodes if len(world.document.siblings(at)) > 1]
    if shared:
        world.order(
            MembershipEdit(partial(changes.remove, node_id=world.rng.choice(shared)), "remove")
        )


def _members_of(world, node):
    return [world.nodes[at] for at in world.document.siblings(node) if at in world.nodes]


def crash_machine(world, node=0):
    members = [each for each in _members_of(world, node or _any_node(world)) if each.alive]
    world.faults["machine crashed during a move"] += len(members) > 1 and world.is_moving
    for each in members:
        world.crash(each.node_id, Crash.SUBSET)


def lose_machine(world):
    """It stays off, unless its removal is refused."""
    members = _members_of(world, _any_node(world))
    ids = [each.node_id for each in members]
    if len(members) < 2 or tuple(ids) != world.document.siblings(ids[0]):
        return
    if not world.roll.can_spare(*members):
        return
    world.faults["machine lost during a move"] += world.is_moving
    for each in members:
        if each.alive:
            world.crash(each.node_id, Crash.SYNCED)
    for node in ids:
        world.switch_off(node)

    def switch_on():
        for node in ids:
            world.switch_on(node)

    edit = partial(changes.remove, node_id=ids[0], machine=True)
    world.order(MembershipEdit(edit, "remove machine"), switch_on)


def machine_crashes(world, move, _rng):
    """That of the voter that comes or goes, which may have two votes."""
    yield
    crash_machine(world, (set(move.before.voters) ^ set(move.after.voters)).pop().node)


def machine_is_lost(world, _move, _rng):
    yield
    lose_machine(world)


def found_machines(world):
    for node in world.founding.zones:
        add_member(world, node)
    add_machine(world)


_FAULTS = {
    each.__name__: each
    for each in (add_member, add_machine, remove_member, crash_machine, lose_machine)
}
_WEIGHTS = (3, 4, 3, 1, 1)


class MachineRun(MemberRun):
    """The faults of `MemberRun` on three founders, with those of machines in place of joins."""

    world: MachineWorld
    world_class = MachineWorld

    def __init__(self, seed):
        plan, rng = plan_of(seed, 3, has_members=True).without("join"), Random(f"{seed} machines")
        events = {each.step: each for each in plan.events if rng.random() < _KEPT}
        for step in range(_EVERY_STEPS, plan.steps, _EVERY_STEPS):
            name = rng.choices(list(_FAULTS), _WEIGHTS)[0]
            events[step] = Event(step, name, rng.getrandbits(32))
        events[_EVERY_STEPS] = Event(_EVERY_STEPS, "found machines", seed)
        plan = replace(plan, events=tuple(sorted(events.values())), workers=(0, 1))
        super().__init__(plan, (*AIMS, *[machine_crashes, machine_is_lost] * 4))

    def _vary(self, setup):
        return replace(super()._vary(setup), release=NEXT)

    def _is_aimed_at(self, move):
        return self._dice.random() < 0.3

    def _inject(self, name):
        if name == "found machines":
            found_machines(self.world)
        elif name in _FAULTS:
            heal(self.world)
            _FAULTS[name](self.world)
        else:
            super()._inject(name)

    def _tick(self, node):
        groups = [each.group for each in node.partitions.values() if each.group.is_leader]
        before = [each.members.current for each in groups]
        super()._tick(node)
        for group, old in zip(groups, before, strict=True):
            new = group.members.current
            if set(new.voters) != set(old.voters):
                self.world.check_step(group.config.group_id, old, new)

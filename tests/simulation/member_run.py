"""A plan's faults on a cluster whose members change, and more that are aimed at the changes."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from random import Random

from cluster.control.document import ACTIVE, CONTROL, LEAVING
from cluster.raft.types import NodeId
from tests.simulation.faults import NETWORK_FAULTS, UPKEEP, finish_upgrade, heal
from tests.simulation.key_run import drop_late_news_of_keys
from tests.simulation.member_aims import AIMS, Move, reunite
from tests.simulation.member_faults import FAULTS_OF_MEMBERS, hold_level, set_replication
from tests.simulation.member_world import MemberWorld
from tests.simulation.node import WITH_MEMBERS, Setup, SimNode
from tests.simulation.plan import Plan, plan_of
from tests.simulation.releases import FORMER, NEXT
from tests.simulation.run import Run

Aim = Callable[[MemberWorld, Move, Random], Iterator[None]]

_BY_NAME = {each.name: each for each in (*FAULTS_OF_MEMBERS, *UPKEEP)}
_AIMED = 0.12
"""The share of changes of voters that a fault is aimed at."""
_START = 0.05
"""Probability per step that a node which has joined starts."""
_LATE_STEPS = 10
"""A leader's next tick may be so late that followers hear of a commit before the next change."""
_OVER = object()


class MemberRun(Run):
    world: MemberWorld
    world_class = MemberWorld

    def __init__(self, plan: Plan, aims: Sequence[Aim] = AIMS) -> None:
        super().__init__(plan, WITH_MEMBERS)
        self._dice = Random(f"{plan.seed} aims")
        self._aims = aims
        self._aim: Iterator[None] | None = None
        self._level = 0
        self._ticks_from: Counter[NodeId] = Counter()

    def _vary(self, setup: Setup) -> Setup:
        varied = super()._vary(setup)
        return replace(varied, release=FORMER) if self.plan.seed % 5 == 4 else varied

    def _inject(self, name: str) -> None:
        if self.world.pairs or _BY_NAME[name] not in NETWORK_FAULTS:
            _BY_NAME[name].inject(self.world)

    def _step(self) -> None:
        world = self.world
        drop_late_news_of_keys(world)
        super()._step()
        world.follow_orders()
        if world.unstarted and self._dice.random() < _START:
            world.start_joined(self._dice.choice(list(world.unstarted)))
        if self._aim is not None and next(self._aim, _OVER) is _OVER:
            self._aim = None
            reunite(world)
        self._watch_level()

    def _tick(self, node: SimNode) -> None:
        if self.step < self._ticks_from[node.node_id]:
            return
        groups = [each.group for each in node.partitions.values() if each.group.is_leader]
        before = [each.members.current for each in groups]
        node.tick()
        for group, old in zip(groups, before, strict=True):
            new = group.members.current
            is_move = new is not old and set(new.voters) != set(old.voters)
            if not is_move:
                continue
            move = Move(node.node_id, group.config.group_id, old, new)
            if self._aim is None and self._is_aimed_at(move):
                aim = self._dice.choice(self._aims)
                self.world.faults[f"aimed: {aim.__name__}"] += 1
                self._aim = aim(self.world, move, self._dice)
                next(self._aim, None)
            elif self._dice.random() < 0.5:
                self._ticks_from[node.node_id] = self.step + _LATE_STEPS

    def _is_aimed_at(self, move: Move) -> bool:
        return self._dice.random() < _AIMED

    def _watch_level(self) -> None:
        world = self.world
        controls = [each.replicas.get(CONTROL) for each in world.nodes.values()]
        level = max([self._level, *(each.level for each in controls if each is not None)])
        if level > self._level and level == NEXT.newest_level and world.document.plan_version:
            world.faults["level raised after members changed"] += 1
        self._level = level

    # --- the end ---

    def _end_faults(self) -> None:
        """Dead nodes that are being removed stay dead: the plan must be reached without them."""
        world = self.world
        world.orders.clear()
        for node in world.away.values():
            node.release, node.paused, node.slow_disk = NEXT, False, False
            node.storage.heal()
        for node_id, record in world.document.nodes.items():
            if record.state != LEAVING:
                world.switch_on(node_id)
        super()._end_faults()

    def _quiet_round(self) -> None:
        world = self.world
        world.stop_failed()
        if world.unstarted or not all(each.alive for each in world.nodes.values()):
            for node_id in list(world.unstarted):
                world.start_joined(node_id)
            finish_upgrade(world)
            heal(world)
        if world.document.is_held and not world.orders:
            hold_level(world, is_held=False)
        world.follow_orders()
        super()._quiet_round()

    @property
    def layout(self) -> tuple[tuple[NodeId, ...], ...]:
        document = self.world.document
        return tuple(document.plan[number].nodes for number in range(document.partition_count))

    def _settled(self) -> bool:
        return not self.unreached() and super()._settled()

    def unreached(self) -> str:
        """The first difference between the cluster and its document."""
        world, document = self.world, self.world.document
        if world.nodes.keys() != document.nodes.keys():
            return f"nodes {world.node_ids} run, and {list(document.nodes)} are members"
        for node_id, node in world.nodes.items():
            if document.nodes[node_id].state == LEAVING:
                return f"node {node_id} is still leaving"
            if document.version and node.topology.document != document:
                return f"node {node_id} has an old document"
            planned = {at for at, each in document.plan.items() if node_id in each.nodes}
            kept = (node.partitions, node.all_snapshots, node.directory.replica_numbers)
            for each in (*kept, node.wal.used_groups):
                if set(each) != planned:
                    return f"node {node_id} has {sorted(each)} instead of {sorted(planned)}"
        return next(filter(None, map(self._unreached_by, document.plan)), "")

    def _unreached_by(self, number: int) -> str:
        nodes, document = self.world.nodes, self.world.document
        placement, reached = document.plan[number], self.world.roll.newest(number)
        groups = [nodes[at].partitions[number].group for at in placement.nodes]
        ids = tuple(each.members.own for each in groups)
        count = placement.voter_count
        if (reached.voters, reached.learners) != (ids[:count], ids[count:]):
            return f"partition {number} has {reached} instead of {ids}"
        active = [at for at in placement.voters if document.nodes[at].state == ACTIVE]
        if active and any(each.is_leader and each.config.node_id not in active for each in groups):
            return f"a draining node leads partition {number}"
        if not self._is_settled(number, placement.nodes):
            return f"the replicas of partition {number} do not meet"
        return ""

    def _until(self, done: Callable[[], bool], failure: str) -> None:
        try:
            super()._until(done, failure)
        except AssertionError as error:
            if str(error) != failure:
                raise
            raise AssertionError(f"{failure}: {self.unreached() or 'calls are open'}") from None

    def _judge(self) -> None:
        world = self.world
        for node_id in list(world.away):
            world.switch_on(node_id)
        heal(world)
        self._until(self._settled, "removed nodes go on")
        super()._judge()
        digests = {node.partitions[CONTROL].replica.digest() for node in world.nodes.values()}
        assert len(digests) == 1, "control partition: replicas differ"


class SwingRun(MemberRun):
    """Five nodes whose replication swings between 5 and `low`. Its only fault is aimed at each
    change that takes voters away from so many `voters`."""

    def __init__(self, seed: int, aim: Aim, *, voters: int, low: int = 1) -> None:
        plan = replace(plan_of(seed, 5, has_members=True), events=(), workers=(0, 1, 2, 3, 4))
        super().__init__(plan, [aim])
        self._voters, self._low = voters, low

    def _is_aimed_at(self, move: Move) -> bool:
        return len(move.after.voters) < len(move.before.voters) == self._voters

    def _vary(self, setup: Setup) -> Setup:
        return replace(setup, is_new_cluster=True, release=NEXT)

    def _step(self) -> None:
        super()._step()
        world = self.world
        plan = world.document.plan
        is_reached = all(
            {at for at, _ in each.voters} == set(plan[number].voters)
            for number, each in world.roll.committed.items()
        )
        if self.step % 40 == 0 and is_reached and not world.orders and self._aim is None:
            set_replication(world, self._low if world.document.replication == 5 else 5)

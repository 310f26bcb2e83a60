"""One simulated run: the faults and clients of a plan, then a period without faults, and the final
checks."""

from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from math import inf
from random import Random
from typing import TYPE_CHECKING
from unittest.mock import patch

from bench.chaos.histories.judge import Verdict, judge
from bench.chaos.histories.operations import OpKind, OpOutcome
from cluster.primitives.kv.queries import GET
from cluster.primitives.redis.scripts import stopwatch
from cluster.primitives.view import Result
from cluster.raft.types import NodeId
from flo.wire.routing import partition_of
from tests.simulation.caller import NAMESPACE, Actor
from tests.simulation.clients import KEYS
from tests.simulation.crowd import Crowd
from tests.simulation.faults import BY_NAME, finish_upgrade, heal
from tests.simulation.node import RARE_THINGS, WITH_REDIS, WITH_RUNS, Setup, SimNode
from tests.simulation.plan import WORKERS, Plan
from tests.simulation.releases import NEXT, PRESENT
from tests.simulation.world import World

if TYPE_CHECKING:
    from bench.chaos.histories.deliveries import DeliveryCheckCounts

QUIET_S = 0.04
QUIET_ROUNDS = 1_500
"""One minute, within which the cluster must recover completely."""
_REDIAL = 0.03
"""Probability per step that a disconnected pair reconnects: about twice a second."""
_RETURN = 0.015
"""Probability per step that a stopped or paused node continues."""
_LINK_ROOM = 15


class Run:
    """Executes one plan."""

    world_class = World

    def __init__(self, plan: Plan, sizes: Setup | None = None) -> None:
        self.plan = plan
        usual = WITH_RUNS if plan.has_posts else WITH_REDIS if plan.has_redis else RARE_THINGS
        setup = self._vary(sizes or usual)
        self.world = self.world_class(
            plan.seed,
            plan.nodes,
            log_bytes_max=2 * setup.wal.segment_bytes,
            replicas=plan.layout,
            setup=setup,
        )
        self.world.on_crash = self._crashed
        self.world.link_room = _LINK_ROOM * (len(plan.layout) if plan.has_posts else 1)
        self.crowd = Crowd(self.world, plan)
        self.history = self.crowd.history
        self.workers: list[Actor] = list(self.crowd.clients.values())
        self.verdict = Verdict()
        self.evidence: dict[str, DeliveryCheckCounts] = {}
        self.step = 0
        self.quiet_rounds = 0
        self.time_factor = 1.0
        """Below 1, more happens in the same time."""
        self._rng = Random(f"{plan.seed} schedule")

    def _vary(self, setup: Setup) -> Setup:
        seed = self.plan.seed
        return replace(
            setup,
            level_wait_s=(0.0, 0.5, 2.0)[seed % 3],
            is_new_cluster=seed % 2 == 0,
            release=NEXT if seed % 5 < 2 else PRESENT,
            tells_timing=seed % 4 < 3,
        )

    def execute(self) -> None:
        """Runs the plan. Raises AssertionError, Violation, or an error of the code if a check
        fails."""
        # Each sample of a script reads the simulated clock, and so moves it: their number must not
        # depend on real time. A test may ask for one at each command.
        sampling = patch.object(stopwatch, "SAMPLE_S", inf if stopwatch.SAMPLE_S else 0)
        with sampling, self.crowd.events.small_limits() if self.crowd.events else nullcontext():
            self._execute()

    def _execute(self) -> None:
        world = self.world
        for pair in world.pairs:
            world.connect(*pair)
        events = iter(self.plan.events)
        event = next(events, None)
        for step in range(self.plan.steps):
            self.step = step
            self._step()
            if event is not None and event.step == step:
                world.rng.seed(event.seed)
                self._inject(event.fault)
                event = next(events, None)
            world.check()
            world.stop_failed()
        self._end_faults()
        self.workers += self.crowd.drains()
        self._until(self._settled, "no progress after the faults stopped")
        if self.crowd.runs is not None:
            self.crowd.runs.judge(self._until)
        if self.crowd.redis is not None:
            self.crowd.redis.judge(self._until)
        if self.crowd.events is not None:
            self.crowd.events.judge(self._until)
        self._judge()

    def _inject(self, name: str) -> None:
        BY_NAME[name].inject(self.world)

    def _end_faults(self) -> None:
        finish_upgrade(self.world)
        heal(self.world)

    def _tick(self, node: SimNode) -> None:
        node.tick()

    def _step(self) -> None:
        """Draws the same random numbers in every step, so that removing a fault leaves the rest of
        the run unchanged."""
        world, random = self.world, self._rng.random
        world.clock.now += self.time_factor * (0.001, 0.005, 0.02, 0.05)[int(random() * 4)]
        for node in world.nodes.values():
            ticks, passes, disk, returns = random() < 0.6, int(random() * 3), random(), random()
            if not node.runs:
                if returns < _RETURN:
                    node.paused = False
                    world.restart(node.node_id)
                continue
            if ticks:
                self._tick(node)
            if not node.alive:  # A fault was aimed at what it did in its tick.
                continue
            for _ in range(passes):
                node.run_callbacks(polls_once=disk > 0.75)
            if disk < 0.1:
                node.executor.run_next()
            elif disk < 0.2:
                node.snapshot_executor.run_next()
            elif disk < 0.3:
                node.checkpoint_executor.run_next()
        for (a, b), link in world.links.items():
            draw = random()
            if draw < (0.05 if link.slow else 0.6):
                count = (1, 2, 5, 50)[int(random() * 4)]
                if link.queue:
                    world.deliver(a, b, count)
            elif draw > 0.9 and link.leftovers:
                world.deliver_leftover(a, b)
            elif draw > 0.85 and not link.up:
                world.notice_losses(b, a)
        for pair in world.pairs:
            if random() < _REDIAL:
                world.connect(*pair)
        for number in range(WORKERS):
            draw = random()
            worker = self.crowd.clients.get(number)
            if worker is not None and draw < worker.pace:
                worker.act()

    def _crashed(self, node_id: NodeId) -> None:
        for worker in self.workers:
            worker.crashed(node_id)

    # --- the end ---

    def _until(self, done: Callable[[], bool], failure: str) -> None:
        for _ in range(QUIET_ROUNDS):
            self._quiet_round()
            self.quiet_rounds += 1
            if done():
                return
        raise AssertionError(failure)

    def _quiet_round(self) -> None:
        world = self.world
        world.clock.now += QUIET_S
        if any(node.failure is not None for node in world.nodes.values()):
            heal(world)  # A disk that failed just before the end is only noticed now.
        for node in world.nodes.values():
            node.tick()
            for _ in range(3):
                node.run_callbacks()
                node.executor.run_next()
                node.snapshot_executor.run_next()
                node.checkpoint_executor.run_next()
        for pair in world.pairs:
            world.connect(*pair)  # A new disk is refused at first.
        for a, b in world.links:
            world.deliver(a, b, 1000)
        world.check()
        self.crowd.tell_drains()
        for worker in self.workers:
            worker.finish()

    def _settled(self) -> bool:
        """Whether all calls are answered, all replicas are up to date, and there is a leader."""
        if any(worker.is_busy for worker in self.workers):
            return False
        return all(self._is_settled(number, ids) for number, ids in enumerate(self.layout))

    @property
    def layout(self) -> tuple[tuple[NodeId, ...], ...]:
        """The nodes that should hold each partition in the end."""
        return self.world.founding.replicas

    def _is_settled(self, number: int, node_ids: tuple[NodeId, ...]) -> bool:
        nodes = [self.world.nodes[node_id] for node_id in node_ids]
        if not all(
            number in node.partitions and node.topology.is_settled(number) for node in nodes
        ):
            return False
        replicas = [node.partitions[number] for node in nodes]
        if not all(each.group.is_named and not each.is_changing for each in replicas):
            return False
        if any(each.stop_reason or each.replica.level != NEXT.newest_level for each in replicas):
            return False
        ends = {node.wal.group(number).last_index for node in nodes}
        ends |= {replica.replica.applied_index for replica in replicas}
        return len(ends) == 1 and any(replica.group.is_ready for replica in replicas)

    def _judge(self) -> None:
        """Checks that every node serves a write and a read, and that all recorded answers were
        correct."""
        self._serve()
        self._until(self._settled, "the replicas do not meet")
        nodes = self.world.nodes
        for number, node_ids in enumerate(self.layout):
            digests = {nodes[each].partitions[number].replica.digest() for each in node_ids}
            assert len(digests) == 1, f"partition {number}: replicas differ"
        for each in self.crowd.keys:
            for key, value in each.kept.items():
                assert self._stored(key) == value, f"acknowledged {key!r} is gone"
        self.verdict = judge(self.history.all(), self._partition_of, ended=True)
        self.evidence = self.crowd.judge()

    def _serve(self) -> None:
        keys, last = self.crowd.key_client(), self.crowd.txn_last
        self.workers += [keys, last]
        node_ids = self.world.node_ids
        asks: list[tuple[Actor, Callable[[], None]]] = [
            (keys, partial(keys.ask_for, OpKind.INCR, ["count"], each)) for each in node_ids
        ]
        node_id = self._rng.choice(node_ids)
        asks.append((keys, partial(keys.ask_for, OpKind.GET, list(KEYS), node_id)))
        asks.append((last, lambda: last.ask(last.read(), node_id)))
        for asked, ask in asks:
            answered = self.answered

            def is_answered(
                asked: Actor = asked, ask: Callable[[], None] = ask, answered: int = answered
            ) -> bool:
                if not asked.is_busy and self.answered == answered:
                    ask()  # The first attempt, or a retry after a refusal.
                return self.answered > answered

            self._until(is_answered, "a node does not serve after the faults stopped")

    def _partition_of(self, key: str) -> int:
        return partition_of(NAMESPACE, key.encode(), self.world.founding.partition_count)

    def _stored(self, key: str) -> object:
        number = self._partition_of(key)
        node = self.world.nodes[self.layout[number][0]]
        answer = _Answer()
        node.partitions[number].read_stale(GET, (NAMESPACE, key.encode()), answer)
        return answer.result[2] if answer.result[0] == 0 else None

    # --- what was done ---

    @property
    def answered(self) -> int:
        return sum(each.outcome is OpOutcome.OK for each in self.history.ended)

    @property
    def trace(self) -> list[str]:
        """Everything that clients observed, which is equal for equal runs."""
        return self.crowd.trace


class _Answer:
    """Implements `Waiter`."""

    def __init__(self) -> None:
        self.result: Result = ()

    def on_result(self, result: Result) -> None:
        self.result = result

    def on_not_leader(self, leader: NodeId) -> None:
        raise AssertionError(f"not the leader; {leader} is")

    def on_unknown(self) -> None:
        raise AssertionError("a read cannot be unknown")

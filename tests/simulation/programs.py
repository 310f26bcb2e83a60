"""Runs the client's and the engine's coroutines without an event loop.

A `Program` is one process with a real `Gateway`. Each of its coroutines is a `Fiber`, which sends
what the coroutine awaits to the simulated cluster, and resumes it with the response.
"""

from __future__ import annotations

from asyncio import CancelledError
from contextlib import suppress
from types import coroutine
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias, cast

from flo._rpc import call as _call
from flo._rpc.errors import refusal_error
from flo.functions._store.gateway import BLOCK_MS, Gateway
from flo.wire.messages.core import OpenSession
from flo.wire.messages.engine import EngineTaskPoll
from flo.wire.messages.run import RunTaskPoll
from flo.wire.status import Reason, Refusal
from tests.simulation.caller import NAMESPACE, Call, Client, Session

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Generator
    from random import Random

    from cluster.primitives.operation import Answer
    from cluster.raft.types import NodeId
    from flo._rpc.caller import RpcCaller
    from flo.wire.messages.core import Body
    from tests.simulation.world import World

Main: TypeAlias = "Callable[[Program], Coroutine[Any, Any, None]]"

_ANSWERS = (Reason.NOT_FOUND, Reason.STALE_REPORT, Reason.CONDITION_FAILED, Reason.CAS_MISMATCH)
_DIES, _HANGS = 0.0015, 0.003
"""Probabilities per step, for a program that serves."""
_WRITES_LATE = 0.08
_TIMES_OUT = 0.2
"""Probability that a call ends without a response, at each attempt after the second."""
_HANG_S = 3.0


class LostError(Exception):
    """A call has no response, and may still take effect."""


class _Request(NamedTuple):
    body: Body
    partition: int
    is_write: bool


@coroutine
def _suspend(until: _Request | float) -> Generator[object, Any, Any]:
    return (yield until)


class Program:
    """An `Actor`, and the `RpcCaller` of its gateways. It reads the clock of one node's machine.

    One that `serves` never ends. It hangs, writes late, and dies, also with that node; then its
    coroutines begin again with nothing in memory.
    """

    pace = 1.0

    def __init__(
        self, world: World, rng: Random, home: NodeId, mains: list[Main], *, serves: bool = False
    ) -> None:
        self.world = world
        self.rng = rng
        self.serves = serves
        self.partition_count = world.founding.partition_count
        self.has_faults = True
        self.ahead_ms = 0
        """Of that clock, while there are faults."""
        self._home = home
        self._mains = mains
        self._hangs_until = 0.0
        self._start()

    def _start(self) -> None:
        self.session = Session()
        self.gateway = self.gateway_of(NAMESPACE)
        self.fibers = [Fiber(self, main) for main in self._mains]

    def _die(self) -> None:
        self.world.faults["program died"] += 1
        for fiber in self.fibers:
            fiber.hang_up()
            fiber.cancel()
        self._start()

    # --- for its coroutines ---

    tracer = None

    def gateway_of(self, namespace: bytes) -> Gateway:
        return Gateway(lambda: cast("RpcCaller", self), namespace)

    def wall_ms(self) -> int:
        return self.world.nodes[self._home].clock.wall_ms() + self.ahead_ms * self.has_faults

    def call(
        self,
        body: Body,
        *,
        partition: int,
        is_write: bool = False,
        wait_ms: int = 0,
        timeout_ms: int | None = None,
    ) -> Generator[object, Any, Any]:
        return _suspend(_Request(body, partition, is_write))

    async def pause(self, least_s: float, most_s: float) -> None:
        """Sleeps for a random time, or until the faults end."""
        await _suspend(self.rng.uniform(least_s, most_s))

    @property
    def wait_ms(self) -> int:
        """For blocking requests. After the faults only a wake-up gets the work done in time."""
        return 1000 if self.has_faults else 10 * BLOCK_MS

    # --- see `Actor` ---

    @property
    def is_busy(self) -> bool:
        return not self.serves and not all(each.has_ended for each in self.fibers)

    def act(self) -> None:
        now, draw = self.world.clock.now, self.rng.random()
        if now < self._hangs_until:
            return
        if self.serves and draw < _DIES:
            self._die()
        elif self.serves and draw < _DIES + _HANGS:
            self.world.faults["program hung"] += 1
            self._hangs_until = now + self.rng.uniform(0, _HANG_S)
        else:
            for fiber in self.fibers:
                fiber.act()

    def finish(self) -> None:
        for fiber in self.fibers:
            fiber.finish()

    def crashed(self, node_id: NodeId) -> None:
        for fiber in self.fibers:
            fiber.crashed(node_id)
        if self.serves and node_id == self._home:
            self._die()


class Fiber(Client[Call]):
    """Like the real client, it repeats a write in its session, and may give up."""

    accepted = Client.accepted | {Reason.UNKNOWN_OP}
    gives_up = 0.01

    def __init__(self, program: Program, main: Main) -> None:
        super().__init__(program.world, program.rng, program.session)
        self.has_ended = False
        self.request: _Request | None = None
        self._program = program
        self._main = main
        self._coroutine: Coroutine[Any, Any, None] | None = None
        self._outcome: object = None
        self._sleeps_until = 0.0
        self._sent_at = 0.0
        self._not_run: Call | None = None

    def is_blocked_for(self, seconds: float) -> bool:
        is_blocked = bool(self.waits_at and self.call and self.call.wait_ms)
        return is_blocked and self.world.clock.now - self._sent_at > seconds

    def cancel(self) -> None:
        """Unwinds the coroutine, which the garbage collector cannot do in an async generator."""
        if self._coroutine is not None and self._coroutine.cr_suspended:
            with suppress(CancelledError):
                self._coroutine.throw(CancelledError())

    def hang_up(self) -> None:
        if self.waits_at and self._hang_up is not None:
            self._hang_up()

    def act(self) -> None:
        call, clock = self.call, self.world.clock
        if call and not self.waits_at and call.tries > 1 and self.rng.random() < _TIMES_OUT:
            self._end(call)
            self._leave(call)
        if self.request is None and clock.now >= self._sleeps_until:
            self._resume()
        if self.request is not None and clock.now >= self._sleeps_until:
            super().act()

    def finish(self) -> None:
        if self.request is None:
            self._resume()
        if self.request is not None and self.call is None:
            self.call = self.next_call()
        super().finish()

    def _resume(self) -> None:
        if self.has_ended:
            return
        program, outcome, self._outcome = self._program, self._outcome, None
        running = self._coroutine = self._coroutine or self._main(program)
        try:
            is_error = isinstance(outcome, Exception)
            awaited = running.throw(outcome) if is_error else running.send(outcome)
        except StopIteration:
            self.has_ended = True
            return
        if isinstance(awaited, float):
            self._sleeps_until = self.world.clock.now + awaited
            return
        self.request = awaited
        if awaited.is_write and program.serves and self.rng.random() < _WRITES_LATE:
            self._sleeps_until = self.world.clock.now + self.rng.uniform(0, _HANG_S)

    # --- see `Client` ---

    def next_call(self) -> Call:
        assert self.request is not None
        body, partition, is_write = self.request
        if not is_write:
            return Call(
                body, is_write=isinstance(body, RunTaskPoll | EngineTaskPoll), may_repeat=True
            )
        slot = self.slot_of(partition)
        if slot is None:
            return Call(OpenSession(partition), may_repeat=True)
        return self.give_sequence(Call(body, slot))

    def choose_node(self) -> NodeId:
        """Mostly a leader, as the client's router does."""
        assert self.request is not None
        self._sent_at, number = self.world.clock.now, self.request.partition
        if self.rng.random() < 0.8:
            for node in self.world.nodes.values():
                if (
                    node.runs
                    and number in node.partitions
                    and node.partitions[number].group.is_leader
                ):
                    return node.node_id
        return super().choose_node()

    def is_answer(self, call: Call, refusal: Refusal) -> bool:
        return refusal.reason in _ANSWERS

    def heard_again(self, call: Call, answer: Answer) -> None:
        """The coroutine has gone on."""

    def not_run(self, call: Call) -> None:
        self._not_run = call

    def left(self, call: Call) -> None:
        if isinstance(call.body, OpenSession) or call is self._not_run:
            return
        self.request, self._outcome = None, call.said
        if call.said is None:
            self.world.faults["call without an answer"] += 1
            self._outcome = LostError()
        elif isinstance(call.said, Refusal):
            real = _call.Call(call.body, None, 0, 0, _call.CancellationScope())
            real.is_write = call.is_write
            self._outcome = refusal_error(real, call.said)

"""The extra takes of an action worker, as `rotation` describes them.

A node serves a worker's partitions in turn, so only the actions of one partition compete here.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from time import monotonic
from typing import Any, cast

from flo._rpc.caller import RpcCaller
from flo._worker.assignments import task_of
from flo._worker.priorities import outranked
from flo._worker.rotation import FunctionRoundRobin
from flo.action_types import TaskAssignment
from flo.exceptions import FloError
from flo.wire.messages.action import ActionTaskPoll, ActionTaskPollResult, AssignedTask
from flo.wire.messages.run import Lease, RunGet, RunTouch
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.runs.action_runs import id_of


class RoundRobinActionPoller:
    def __init__(
        self, caller: Callable[[], RpcCaller], namespace: str, worker: str, actions: Sequence[str]
    ) -> None:
        self._caller = caller
        self._namespace = namespace.encode()
        self._worker = worker.encode()
        self._actions = [each.encode() for each in actions]
        self._rotations: dict[int, FunctionRoundRobin[bytes]] = {}
        self._latest: tuple[int, bytes] | None = None
        """The partition and the run of the latest usual take."""

    def note_usual(self, action: str, run: str) -> None:
        partition = self._partition_of(action.encode())
        if partition not in self._rotations:
            names = (each for each in self._actions if self._partition_of(each) == partition)
            self._rotations[partition] = FunctionRoundRobin(names)
        self._rotations[partition].note_usual({action.encode()}, is_full=True)
        self._latest = partition, run.encode()

    async def take_extra(self) -> TaskAssignment | None:
        """None if the next take is a usual one."""
        if self._latest is None:
            return None
        (partition, rival), self._latest = self._latest, None
        rotation = self._rotations[partition]
        if not (names := rotation.extra(monotonic())):
            return None
        task = await self._await(tuple(names))
        taken_s = monotonic()
        is_kept = task is not None and await self._keeps(id_of(task.run), id_of(rival), partition)
        served = {task.action} if task is not None and is_kept else set()
        rotation.note_extra(served, taken_s, monotonic(), is_outranked=bool(task) and not is_kept)
        return task_of(task) if task is not None and is_kept else None

    def _partition_of(self, action: bytes) -> int:
        return self._caller().partition_of(self._namespace, action)

    async def _await(self, actions: tuple[bytes, ...]) -> AssignedTask | None:
        request = ActionTaskPoll(self._namespace, self._worker, actions, 0)
        with suppress(FloError):  # The usual take tells of it.
            # The node of the usual takes, which knows whether the worker holds a suspect.
            at = self._partition_of(self._actions[0])
            return cast(
                ActionTaskPollResult, await self._caller().call(request, partition=at)
            ).assignment
        return None

    async def _keeps(self, run: bytes, rival: bytes, partition: int) -> bool:
        """Gives the run back if it is outranked, or if the worker stops meanwhile."""

        def read(each: bytes) -> Awaitable[Any]:
            return self._caller().call(RunGet(self._namespace, each), partition=partition)

        is_kept = False
        try:
            is_kept = not await outranked(read, [run], rival)
        finally:
            if not is_kept:
                leases = (Lease(run, 0),)
                body = RunTouch(self._namespace, slot_of_id(run), self._worker, leases, 0, True)
                with suppress(FloError):  # Then its lease ends.
                    await self._caller().call(body, partition=partition, is_write=True)
        return is_kept

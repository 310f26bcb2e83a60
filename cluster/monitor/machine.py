"""What a member tells at the port that it shares: about all members of its machine."""

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final, cast

from cluster.control.document import LEAVING
from cluster.monitor.monitor import OPENMETRICS, content_type_for
from cluster.routing.node_calls import HAND_OVER, ISSUES, METRICS, Answer, NodeToNodeRpc, Parts

if TYPE_CHECKING:
    from cluster.control.topology import Topology
    from cluster.monitor.monitor import NodeMonitor

ISSUES_WAIT_S: Final = 1.0
WORK_WAIT_S: Final = 5.0


class MachineMonitor:
    """Implements `flo.web._node.MultiProcessHostNode`, and answers the other members."""

    def __init__(self, monitor: "NodeMonitor", topology: "Topology", calls: NodeToNodeRpc) -> None:
        self._monitor = monitor
        self._topology = topology
        self._calls = calls
        self._under_way: dict[tuple[int, Parts], asyncio.Task[dict[int, Parts]]] = {}
        self._serving: set[asyncio.Task[Parts]] = set()
        for subject in (ISSUES, METRICS, HAND_OVER):
            calls.serve[subject] = partial(self._serve, subject)

    async def issues(self) -> list[str]:
        found: list[str] = []
        for node, answer in (await self._gather(ISSUES, (), ISSUES_WAIT_S)).items():
            record = self._topology.document.nodes.get(node)
            # A member that leaves ends at any moment, and the machine continues without it.
            if node != self._topology.node_id and (record is None or record.state == LEAVING):
                continue
            issues = cast("Parts", answer[0]) if answer else ("the member does not respond",)
            found += [f"node {node}: {each}" for each in issues]
        return found

    async def metrics(self, accept: str, only: frozenset[bytes] | None) -> tuple[bytes, str]:
        content_type = content_type_for(accept)
        question = (None if only is None else tuple(sorted(only)),)
        answers = await self._gather(METRICS, question, WORK_WAIT_S)
        return await asyncio.to_thread(_merged, answers, content_type), content_type

    async def hand_over(self) -> list[int]:
        """What a silent member leads counts as still led."""
        led: set[int] = set()
        for node, answer in (await self._gather(HAND_OVER, (), WORK_WAIT_S)).items():
            if answer:
                led.update(cast("tuple[int, ...]", answer[0]))
            else:
                led.update([at for at, each in enumerate(self._topology.replicas) if node in each])
        return sorted(led)

    async def _gather(self, subject: int, question: Parts, timeout_s: float) -> dict[int, Parts]:
        """The responses by node id. Clients that ask at the same time share them."""
        task = self._under_way.get((subject, question))
        if task is None:
            task = asyncio.create_task(self._ask_all(subject, question, timeout_s), name="flo ask")
            self._under_way[subject, question] = task
            task.add_done_callback(lambda _: self._under_way.pop((subject, question)))
        return await asyncio.shield(task)

    async def _ask_all(self, subject: int, question: Parts, timeout_s: float) -> dict[int, Parts]:
        own, loop = self._topology.node_id, asyncio.get_running_loop()
        asked: dict[int, asyncio.Future[Parts]] = {}
        for node in self._topology.document.siblings(own):
            if node != own:
                future: asyncio.Future[Parts] = loop.create_future()
                asked[node] = future
                if not self._calls.call(node, subject, question, timeout_s, partial(_set, future)):
                    future.set_result(())
        answers = {own: await self._own(subject, question)}
        for node in asked:
            answers[node] = await asked[node]
        return dict(sorted(answers.items()))

    async def _own(self, subject: int, question: Parts) -> Parts:
        if subject == ISSUES:
            return (tuple(self._monitor.issues_for_machine()),)
        if subject == HAND_OVER:
            return (tuple(await self._monitor.hand_over()),)
        only = cast("tuple[bytes, ...] | None", question[0])
        return (await self._monitor.families(None if only is None else frozenset(only)),)

    def _serve(self, subject: int, question: Parts, answer: Answer) -> None:
        task = asyncio.create_task(self._own(subject, question), name="flo answer")
        self._serving.add(task)
        task.add_done_callback(partial(self._served, answer))

    def _served(self, answer: Answer, task: "asyncio.Task[Parts]") -> None:
        self._serving.discard(task)
        if not task.cancelled():
            answer(task.result())


def _set(future: "asyncio.Future[Parts]", parts: Parts) -> None:
    if not future.done():
        future.set_result(parts)


def _merged(answers: dict[int, Parts], content_type: str) -> bytes:
    from cluster.monitor.exposition import merged

    families = {node: each[0] if each else None for node, each in answers.items()}
    return merged(families, as_openmetrics=content_type == OPENMETRICS)

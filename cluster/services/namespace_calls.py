"""Operations on namespaces: a client sends them to each partition."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, cast

from cluster.gate import refusals
from cluster.primitives.kv.namespaces import NAMESPACE_LIST, NAMESPACE_SET
from cluster.primitives.usage.operations import to_limits
from cluster.routing.calls import answering
from cluster.routing.gather import ResultGatherer
from flo.wire.admin.usage_ops import NAMESPACE_LIMIT, NAMESPACE_USAGE
from flo.wire.limits import NAMESPACE_BYTES_MAX
from flo.wire.messages import core as wire
from flo.wire.messages.access import READ
from flo.wire.messages.engine_terms import ENGINE
from flo.wire.messages.kv import NamespaceEntry, NamespaceList, NamespacePage, NamespaceSet
from flo.wire.messages.usage import (
    NamespaceSetLimit,
    NamespaceUsageEntry,
    NamespaceUsageRead,
    PartitionUsage,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

    from cluster.gate.request import ClientRequest
    from cluster.primitives.operation import DoneCallback
    from cluster.primitives.view import Result
    from cluster.routing.dispatch import Dispatcher
    from cluster.util.byte_budget import ByteBudget


class NamespaceCalls:
    def __init__(self, dispatcher: Dispatcher, partition_count: int, budget: ByteBudget) -> None:
        self._budget = budget
        self._dispatcher = dispatcher
        self._partition_count = partition_count

    def list(self, client_request: ClientRequest, done: DoneCallback) -> None:
        """Lists the namespaces that have anything in one partition, and that the caller may
        read."""
        partition, limit, after = cast("NamespaceList", client_request.body)
        if not self._is_there(partition, done):
            return
        if client_request.caller is not None and not client_request.caller.grant.allows(READ, None):
            names = sorted([name for name in client_request.caller.grant.rights if name > after])
            self._look_up(client_request, tuple(names), done)
        else:
            finished = answering(_page, done)
            self._dispatcher.read(
                partition, NAMESPACE_LIST, (after, limit), client_request.context, finished
            )

    def _look_up(
        self, client_request: ClientRequest, names: tuple[bytes, ...], done: DoneCallback
    ) -> None:
        """Reads the first entry from each name on, so the others' number has no influence."""
        partition, limit, _ = cast("NamespaceList", client_request.body)

        def gathered(results: dict[int, tuple[object, ...]]) -> None:
            pages = [_page(result) for result in results.values()]
            found = sorted({each for page in pages for each in page.entries if each[0] in names})
            done(NamespacePage(pages[0].default, tuple(found[:limit]), len(found) > limit))

        # Even an empty page tells the default.
        starts = [_before(name) for name in names] or [b""]
        gather = ResultGatherer(len(starts), self._budget, gathered, done)
        for at, start in enumerate(starts):
            self._dispatcher.read(
                partition, NAMESPACE_LIST, (start, 1), client_request.context, gather.slot(at)
            )

    def set(self, client_request: ClientRequest, done: DoneCallback) -> None:
        """Changes the settings of a namespace in one partition."""
        partition, namespace, history_bytes = cast("NamespaceSet", client_request.body)
        if self._is_there(partition, done):
            args = (namespace, history_bytes)
            finished = answering(lambda _: wire.Done(), done)
            self._dispatcher.write(partition, NAMESPACE_SET, args, client_request.context, finished)

    def limit(self, client_request: ClientRequest, done: DoneCallback) -> None:
        namespace, partition, max_bytes = cast(NamespaceSetLimit, client_request.body)
        if self._is_there(partition, done):
            args, finished = (namespace, max_bytes), answering(to_limits, done)
            self._dispatcher.write(
                partition, NAMESPACE_LIMIT, args, client_request.context, finished
            )

    def usage(self, client_request: ClientRequest, done: DoneCallback) -> None:
        """What the namespaces that the caller may read use in one partition."""
        partition, name, least_index = cast(NamespaceUsageRead, client_request.body)

        def answer(result: tuple[Any, ...]) -> PartitionUsage:
            rows = [NamespaceUsageEntry(*each) for each in result[4] if name or each[0] != ENGINE]
            if client_request.caller is not None:
                rows = [
                    each for each in rows if client_request.caller.grant.allows(READ, each.name)
                ]
            return PartitionUsage(result[1], result[2], result[3], tuple(rows))

        if self._is_there(partition, done):
            args, finished = (name, least_index), answering(answer, done)
            self._dispatcher.read(
                partition, NAMESPACE_USAGE, args, client_request.context, finished
            )

    def _is_there(self, partition: int, done: DoneCallback) -> bool:
        if partition < self._partition_count:
            return True
        done(refusals.no_such_partition(partition, self._partition_count))
        return False


def _before(name: bytes) -> bytes:
    """The last possible namespace before this one; none has a NUL."""
    if name[-1] == 1:
        return name[:-1]
    return (name[:-1] + bytes([name[-1] - 1])).ljust(NAMESPACE_BYTES_MAX, b"\xff")


def _page(result: Result) -> NamespacePage:
    default, more = cast("int | None", result[1]), cast("bool", result[3])
    entries = cast("Iterable[tuple[bytes, int | None]]", result[2])
    return NamespacePage(default, tuple(NamespaceEntry(*each) for each in entries), more)

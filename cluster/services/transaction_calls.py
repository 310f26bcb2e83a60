"""Sends requests of transactions to the leader that holds the transaction."""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING, Protocol, cast

from cluster.gate import refusals
from cluster.partition.transactions import (
    TXN_BEGIN,
    TXN_COMMIT_ASKED,
    TXN_DO,
    TXN_READ,
    TXN_ROLLBACK,
    partition_of_id,
)
from cluster.primitives.operation import NamespacedRequest, to_answer
from cluster.primitives.runs.delivery import refuse_posts, to_posts
from cluster.primitives.transaction.operations import to_committed
from cluster.routing.calls import answering
from flo.wire.messages import core as wire
from flo.wire.messages.kv import TxnBegin, TxnBegun
from flo.wire.messages.run import TxnClaimOutbox, TxnCommitWithOutbox, TxnOutboxClaimed
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.routing import partition_of
from flo.wire.runs.run_ops import TXN_CLAIM
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.gate.request import ClientRequest
    from cluster.primitives.operation import DoneCallback, Operation
    from cluster.primitives.view import Result
    from cluster.routing.calls import Outcome
    from cluster.routing.dispatch import Dispatcher


class _EndTransactionRequest(NamespacedRequest, Protocol):
    """A request that ends a transaction."""

    @property
    def txn(self) -> int: ...


class TransactionCalls:
    """Begins, uses and ends transactions, from any node and connection."""

    def __init__(self, dispatcher: Dispatcher, partition_count: int) -> None:
        self._dispatcher = dispatcher
        self._partition_count = partition_count

    def begin(self, client_request: ClientRequest, done: DoneCallback) -> None:
        body = cast("TxnBegin", client_request.body)
        routed = body.namespace + b"\x00" + body.routing_key
        pinned = int.from_bytes(blake2b(routed, digest_size=8).digest(), "little")
        partition = partition_of(body.namespace, body.routing_key, self._partition_count)

        def begun(result: Result) -> wire.Result:
            return TxnBegun(cast("int", result[1]), cast("int", result[2]))

        args = (body.namespace, pinned)
        self._call(client_request, partition, TXN_BEGIN, args, answering(begun, done))

    def commit(self, client_request: ClientRequest, done: DoneCallback) -> None:
        body = client_request.body
        posts = body.posts if isinstance(body, TxnCommitWithOutbox) else ()
        refusal = refuse_posts(posts)
        if refusal is None:
            more: tuple[object, ...] = (to_posts(posts),) if posts else ()
            self._end(client_request, TXN_COMMIT_ASKED, answering(to_committed, done), more)
        else:
            done(refusal)

    def claim_outbox(self, client_request: ClientRequest, done: DoneCallback) -> None:
        holder = cast("TxnClaimOutbox", client_request.body).holder
        finished = answering(lambda _: TxnOutboxClaimed(holder), done)
        self._end(client_request, TXN_CLAIM, finished, (holder,))

    def rollback(self, client_request: ClientRequest, done: DoneCallback) -> None:
        self._end(client_request, TXN_ROLLBACK, answering(lambda _: wire.Done(), done))

    def operate(
        self, client_request: ClientRequest, operation: Operation, txn: int, done: DoneCallback
    ) -> None:
        """Runs an operation inside a transaction."""
        body = cast("NamespacedRequest", client_request.body)
        name = operation.name(body)
        partition = partition_of(body.namespace, name, self._partition_count)
        if partition != partition_of_id(txn):
            done(self._astray(txn, name, partition))
            return
        answer = operation.in_transaction
        if answer is None:
            done(refusals.not_in_transactions(OP_OF_REQUEST[type(client_request.body)].name))
            return
        in_transaction = operation._replace(answer=answer)

        def finished(outcome: Outcome) -> None:
            done(outcome if isinstance(outcome, Refusal) else to_answer(in_transaction, outcome))

        if operation.is_write:
            command = (operation.code, *operation.arguments(body))
            self._call(client_request, partition, TXN_DO, (body.namespace, txn, command), finished)
        else:
            args = (body.namespace, txn, operation.code, name)
            self._call(client_request, partition, TXN_READ, args, finished)

    def _end(
        self,
        client_request: ClientRequest,
        code: int,
        finished: Callable[[Outcome], None],
        more: tuple[object, ...] = (),
    ) -> None:
        body = cast("_EndTransactionRequest", client_request.body)
        partition = partition_of_id(body.txn)
        if partition >= self._partition_count:
            finished(refusals.no_such_transaction(body.txn))
        else:
            self._call(client_request, partition, code, (body.namespace, body.txn, *more), finished)

    def _call(
        self,
        client_request: ClientRequest,
        partition: int,
        code: int,
        args: tuple[object, ...],
        finished: Callable[[Outcome], None],
    ) -> None:
        self._dispatcher.write(partition, code, args, client_request.context, finished)

    def _astray(self, txn: int, name: bytes, partition: int) -> Refusal:
        pinned = partition_of_id(txn)
        if pinned >= self._partition_count:
            return refusals.no_such_transaction(txn)
        return refusals.outside_transaction(name, partition, pinned)

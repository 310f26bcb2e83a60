"""The definition of an operation, as one row; `table.py` has all rows."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Literal, NamedTuple, Protocol, TypeAlias

from cluster.gate.refusals import OTHER_OPERATION, refusal_of
from cluster.levels import FIRST
from cluster.state.commands import EMPTY, STATUS_AT

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from cluster.primitives.view import Result
    from cluster.state.commands import Result as Kept
    from cluster.state.fields import Layout
    from cluster.state.store import ReadTransaction
    from flo.wire.messages import core as wire
    from flo.wire.status import Refusal

Answer: TypeAlias = "wire.Result | Refusal"
DoneCallback: TypeAlias = "Callable[[Answer], None]"
Arguments: TypeAlias = "tuple[object, ...]"
Effect: TypeAlias = Literal["read", "write"]
Topics: TypeAlias = tuple[bytes, ...]
"""The topics of a blocked call: the one it waits for, then wider ones that also wake it. The state
machine touches the same topics. Each begins with a letter for the kind of object."""
Expansion: TypeAlias = "Callable[[ReadTransaction, Kept], Kept]"
"""Makes the full answer from a result that is stored in a short form."""


class NamespacedRequest(Protocol):
    """A request that belongs to one namespace."""

    @property
    def namespace(self) -> bytes: ...


def _no_request(_body: object) -> bytes:
    raise AssertionError(
        "internal error: this operation cannot be routed by a key, queue or stream name"
    )


def _no_arguments(_body: object) -> Arguments:
    raise AssertionError(
        "internal error: this operation cannot be routed by a key, queue or stream name"
    )


def _no_answer(_result: Result) -> wire.Result:
    raise AssertionError(
        "internal error: this operation cannot be routed by a key, queue or stream name"
    )


class Operation(NamedTuple):
    """A command, which is stored in the log, or a read.

    The first four fields define what a partition does. The others define how a node handles a
    client's request for one key, queue or stream. Scans, listings and the like are handled by
    modules of `cluster.services`.
    """

    code: int
    """Code in the log and between nodes; the same as in the wire protocol if clients can request
    it."""
    effect: Effect
    layout: Layout
    """Valid arguments, for commands in the log and requests from other nodes."""
    run: Callable[..., Any]
    """Called with the context and the command, or for a read with a view and the arguments."""

    name: Callable[..., bytes] = _no_request
    """The name in the request, whose hash selects the partition."""
    arguments: Callable[..., Arguments] = _no_arguments
    answer: Callable[[Result], wire.Result] = _no_answer
    requests: tuple[int, ...] | None = None
    """Request codes of the wire protocol; None: the same as `code`."""
    early: Callable[..., Refusal | None] | None = None
    """Refuses invalid requests before they are sent to the partition."""
    bounded: bool = False
    """If true, the maximum size of the response is added to the arguments, as it depends on the
    client."""
    grows: bool = False
    """If true, the size limit of values is added to the arguments, as it is a setting of the
    node."""
    empty: wire.Result | Refusal | None = None
    """The response when nothing was found, or nothing arrived in time."""

    slot: Callable[..., int] | None = None
    """The slot in the request, which selects the partition in place of a name."""

    wait_ms: Callable[..., int] | None = None
    """How long the request may block; 0: not at all."""
    waiting: int | None = None
    """Code of the operation to run instead if the request blocks; None: the same one."""
    waits_for: Callable[[Sequence[object]], Topics] | None = None
    takes_turns: bool = False
    """If true, all calls blocked on a topic wait for the same data, so a later call must queue
    behind them."""
    shares: bool = False
    """If true, calls that are woken together share the data: the leader lowers the number at
    `rows_at` in their commands."""
    finds: Callable[[Sequence[object], ReadTransaction], bool] | None = None
    """Whether a command with these arguments would find something. If not, a blocking call is
    parked without a log entry."""
    fails: Callable[[Sequence[object], ReadTransaction], bool] | None = None
    """Whether it may fail at once. Then a blocking call is tried even if others came first."""
    after_waiting: Callable[[tuple[object, ...], int], tuple[object, ...]] | None = None
    """The arguments of a call once it has been parked, at this level of the partition."""
    consumes: Callable[[Sequence[object], ReadTransaction], bool] | None = None
    """Whether what a command with these arguments takes is gone for good, and not leased."""
    announces: Callable[..., Topics] | None = None
    """The topics that a command will most likely touch. A call that is blocked on one is proposed
    behind the command, in the same entry, which saves it a commit."""
    is_scripted: Callable[..., bool] | None = None
    """Whether a command has scripts: the leader runs them, and proposes their effects instead."""

    txn: Callable[..., int | None] | None = None
    """The id of the transaction in the request."""
    in_transaction: Callable[[Result], wire.Result] | None = None
    """The response within a transaction; None if the operation cannot be part of one."""

    level: int = FIRST
    """The lowest level of a partition at which the command may be written to its log."""
    needs: Callable[..., int] | None = None
    """The same for one command, if what it contains may need a higher level."""
    rows_at: int | None = None
    """Index of the field that tells how many rows the command touches: a number, or a list."""
    lists_at: tuple[int, ...] = ()
    """Indexes of further lists, whose items are commands of their own."""
    cost_bytes: int = 0
    """Additional cost of applying it, expressed as the bytes of a value that cost as much."""
    expand: Expansion | None = None
    """Results are stored with the session until the client has them. To save space, those with
    messages or records hold only ids, and this function looks up the contents for the response."""

    @property
    def is_write(self) -> bool:
        return self.effect == "write"


def to_answer(operation: Operation, result: Result) -> Answer:
    """Turns a result of the state machine or of a query into the client's response."""
    code = result[STATUS_AT]
    if code != 0:
        if code == EMPTY and operation.empty is not None:
            return operation.empty
        return refusal_of(result)
    answer = operation.answer
    try:
        return answer(result)
    except (LookupError, TypeError, ValueError):
        # The result stored for this sequence number belongs to another kind of command.
        return OTHER_OPERATION

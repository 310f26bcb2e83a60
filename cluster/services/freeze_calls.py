"""Sends an order to freeze or unfreeze to all partitions but the control partition."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, cast

from cluster.gate.refusals import refusal_of
from cluster.state.commands import STATUS_AT
from cluster.state.freeze import FREEZE
from flo.wire.messages.member import ClusterFreeze, FreezeState
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from cluster.gate.request import ClientRequest
    from cluster.primitives.operation import DoneCallback
    from cluster.routing.calls import Outcome
    from cluster.routing.dispatch import Dispatcher


def freeze_all(
    dispatcher: Dispatcher, partition_count: int, client_request: ClientRequest, done: DoneCallback
) -> None:
    order = cast(ClusterFreeze, client_request.body)
    outcomes: dict[int, Outcome] = {}

    def answered(partition: int, outcome: Outcome) -> None:
        outcomes[partition] = outcome
        if len(outcomes) == partition_count:
            done(_state_of(order, outcomes))

    if order.serial and client_request.caller is not None:
        client_request.caller.audit("cluster.freeze" if order.is_on else "cluster.unfreeze")
    args = (order.serial, int(order.is_on))
    for number in range(partition_count):
        dispatcher.write(number, FREEZE, args, client_request.context, partial(answered, number))


def _state_of(order: ClusterFreeze, outcomes: dict[int, Outcome]) -> FreezeState:
    serial, problem = 0, ""
    others: list[int] = []
    for partition in sorted(outcomes):
        outcome = outcomes[partition]
        if isinstance(outcome, Refusal):
            problem = problem or outcome.message
        elif outcome[STATUS_AT] != 0:
            problem = problem or refusal_of(outcome).message
        else:
            serial = max(serial, cast(int, outcome[1]))
            if outcome[1] == order.serial and bool(outcome[2]) == order.is_on:
                continue
        others.append(partition)
    return FreezeState(serial, tuple(others), problem)

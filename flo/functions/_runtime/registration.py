"""Tells the cluster what the functions of a starting worker are: options, triggers, schedules."""

import asyncio
from collections.abc import Sequence
from typing import Any

from flo.functions._store.endpoints import set_endpoint
from flo.functions._store.events import Trigger
from flo.functions._store.gateway import Gateway
from flo.functions._store.schedules import set_schedule
from flo.functions._store.values import UNKNOWN
from flo.functions.app import Function
from flo.wire.routing import partition_of_slot
from flo.wire.run_terms import Define


async def announce_all(gateway: Gateway, functions: Sequence[Function[Any, Any]]) -> None:
    """`define` and `announce` in all partitions."""

    async def tell(partition: int) -> None:
        here = [each for each in functions if partition in gateway.partitions_of(each)]
        await define(gateway, here, partition)
        await announce(gateway, here, partition)

    await asyncio.gather(*map(tell, range(gateway.partition_count)))


async def define(gateway: Gateway, functions: Sequence[Function[Any, Any]], partition: int) -> None:
    """Replaces the definitions in a partition, and withdraws what only the old ones had."""
    await asyncio.gather(*[_define(gateway, each, partition) for each in functions])


async def announce(
    gateway: Gateway, functions: Sequence[Function[Any, Any]], partition: int
) -> None:
    """Sets triggers and schedules of the functions whose home is this partition."""
    at_home = [each for each in functions if _is_home(gateway, each, partition)]
    await gateway.events.announce({each.name: _trigger_of(each) for each in at_home if each._on})
    for each in at_home:
        if each._schedule is not None:
            await set_schedule(gateway, each._encoded_name, each._schedule)


async def _define(gateway: Gateway, function: Function[Any, Any], partition: int) -> None:
    old = (await gateway.define(function, Define.IF_ABSENT, partition)).functions[0]
    if (old.settings, old.about, old.rules) == (
        function._settings,
        function._about,
        function._rules,
    ):
        return
    # First, since only the old definition tells that there is something to withdraw.
    about = UNKNOWN.decode(old.about, "about")
    if isinstance(about, dict) and _is_home(gateway, function, partition):
        if about.get("on") and not function._on:
            await gateway.events.announce({function.name: None})
        if about.get("every") and function._schedule is None:
            await set_schedule(gateway, function._encoded_name, None)
        if about.get("endpoint") and "endpoint" not in UNKNOWN.decode(function._about, "about"):
            await set_endpoint(gateway, function._encoded_name, None)
    await gateway.define(function, Define.REPLACE, partition)


def _is_home(gateway: Gateway, function: Function[Any, Any], partition: int) -> bool:
    home = gateway.home(function._encoded_name)
    return partition_of_slot(home, gateway.partition_count) == partition


def _trigger_of(function: Function[Any, Any]) -> Trigger:
    cancel_on = tuple([each.event.decode() for each in function._rules.cancel_on])
    return Trigger(function._on, function.version, cancel_on)

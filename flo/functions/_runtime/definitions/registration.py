"""Tells the cluster what the functions of a starting worker are: options, triggers, schedules."""

import asyncio
from collections.abc import Collection, Sequence
from typing import Any

from flo.functions._store.endpoints import set_endpoint
from flo.functions._store.events import Trigger
from flo.functions._store.gateway import Gateway
from flo.functions._store.schedules import set_schedule
from flo.functions._store.trigger_filters import check_served
from flo.functions._store.values import UNKNOWN
from flo.functions.app import Function
from flo.wire.messages.run import FunctionInfo
from flo.wire.messages.worker_apps import is_pushed
from flo.wire.routing import partition_of_slot
from flo.wire.run_terms import FunctionDefineMode

_PARTS = ("on", "every", "endpoint")
"""What is stored beside a definition, as its `about` names it."""


async def define(gateway: Gateway, functions: Sequence[Function[Any, Any]], partition: int) -> None:
    """Replaces the definitions in a partition, and withdraws what only the old ones had."""
    await asyncio.gather(*[_define(gateway, each, partition) for each in functions])


async def check_filters(
    gateway: Gateway, functions: Sequence[Function[Any, Any]], partition: int
) -> None:
    for each in functions:
        if each._filter and is_home(gateway, each, partition):
            await check_served(gateway, each.name, each._filter, partition)


async def announce(
    gateway: Gateway, functions: Sequence[Function[Any, Any]], partition: int
) -> None:
    """Sets triggers and schedules of the functions whose home is this partition."""
    at_home = [each for each in functions if is_home(gateway, each, partition)]
    await gateway.events.announce({each.name: trigger_of(each) for each in at_home if each._on})
    for each in at_home:
        if each._schedule is not None:
            await set_schedule(gateway, each._encoded_name, each._schedule)


async def withdraw(
    gateway: Gateway, function: Function[Any, Any], parts: Collection[str] = _PARTS
) -> None:
    """Removes those of the parts that the function does not have."""
    if "on" in parts and not function._on:
        await gateway.events.announce({function.name: None})
    if "every" in parts and function._schedule is None:
        await set_schedule(gateway, function._encoded_name, None)
    if "endpoint" in parts and not is_pushed(function._about):
        await set_endpoint(gateway, function._encoded_name, None)


async def _define(gateway: Gateway, function: Function[Any, Any], partition: int) -> None:
    await replace(gateway, function, await offer(gateway, function, partition), partition)


async def offer(gateway: Gateway, function: Function[Any, Any], partition: int) -> FunctionInfo:
    """Defines a function unless it exists, and returns the stored definition."""
    return (await gateway.define(function, FunctionDefineMode.IF_ABSENT, partition)).functions[0]


async def replace(
    gateway: Gateway, function: Function[Any, Any], old: FunctionInfo, partition: int
) -> None:
    if (old.settings, old.about, old.rules) == (
        function._settings,
        function._about,
        function._rules,
    ):
        return
    # First, since only the old definition tells that there is something to withdraw.
    about = UNKNOWN.decode(old.about, "about")
    if isinstance(about, dict) and is_home(gateway, function, partition):
        await withdraw(gateway, function, [name for name, value in about.items() if value])
    await gateway.define(function, FunctionDefineMode.REPLACE, partition)


def is_home(gateway: Gateway, function: Function[Any, Any], partition: int) -> bool:
    home = gateway.home(function._encoded_name)
    return partition_of_slot(home, gateway.partition_count) == partition


def trigger_of(function: Function[Any, Any]) -> Trigger:
    cancel_on = tuple([each.event.decode() for each in function._rules.cancel_on])
    if function._filter:
        filtered = tuple([(pattern, function._filter) for pattern in function._on])
        return Trigger((), function.version, cancel_on, filtered=filtered)
    return Trigger(function._on, function.version, cancel_on)

"""A cluster of 0.8.0 that runs this release, before and after its level is raised."""

from types import SimpleNamespace

import pytest

from cluster.engine.ironflow.runs import definitions, functions
from cluster.levels import HISTORY
from flo import FloError
from tests.integration.kit import eventually
from tests.releases.kept import HERE, HeldClock, Kept, running

ACTOR = {"id": "actor", "actor_key": "data.who"}


async def register(client, request):
    """Returns the version of the function, and its rules."""
    site = SimpleNamespace(part=lambda _: None, spawn=lambda work: work.close())
    call = SimpleNamespace(gateway=client.runs._gateway, site=site)
    version = (await functions.register(call, request))["function"]["version"]
    return version, (await definitions.read(call.gateway, request["id"].encode())).rules


async def test_what_worked_goes_on_and_what_is_new_waits_for_the_level(tmp_path):
    kept = Kept(HERE / "0.8.0" / "stopped", tmp_path)
    async with running(kept, HeldClock(kept.at_ms)) as (client, _):
        version, rules = await register(client, ACTOR)
        assert (version, rules.concurrency, rules.sticky_ms) == (1, 1, 0)
        with pytest.raises(FloError, match=r"0\.9\.0"):
            await register(client, ACTOR | {"pause_behavior": "release"})
        with pytest.raises(FloError, match=r"0\.9\.0"):
            await client.runs._gateway.events.keep_all()
    async with running(kept, HeldClock(kept.at_ms), level_wait_s=0) as (client, (node,)):

        async def is_raised():
            return all(each.replica.level >= HISTORY for each in node.partitions.values())

        await eventually("the level is raised", is_raised)
        version, rules = await register(client, ACTOR)
        assert (version, rules.sticky_ms) == (1, definitions.STICKY_MS)

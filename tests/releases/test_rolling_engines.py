"""Nodes of 0.12.0 are upgraded one by one while their engines have work."""

import asyncio
from itertools import count

from flo import App, FloClient
from tests.integration.kit import Traffic, check_account, check_replicas_agree, eventually
from tests.releases.upgraded import Upgraded
from tests.support.old_release import PRESENT
from tests.support.waiting import until


async def test_no_call_fails_and_events_and_schedules_go_on(release_0_12, tmp_path):
    app, confirmed, ticks, emitted = App(), set(), [], []

    @app.function(on="order.placed")
    async def confirm(order: int) -> None:
        confirmed.add(order)

    @app.function(every=1)
    async def tick() -> None:
        ticks.append(1)

    async def emit(client):
        for order in count():
            emitted.append(await client.emit("order.placed", order))
            await until(lambda order=order: order in confirmed)

    async def engines_work():
        statuses = (await cluster.statuses()).values()
        return any(each["vitals"]["engine"] == "up" for each in statuses)

    async def work_goes_on():
        before = len(ticks), len(emitted)
        await until(lambda: len(ticks) > before[0] and len(emitted) > before[1] + 1)
        await eventually("an engine is up", engines_work)

    with Upgraded(dict.fromkeys((1, 2, 3), release_0_12), tmp_path, partitions=4) as cluster:
        async with (
            Traffic(cluster.endpoints, clients=2) as traffic,
            FloClient(cluster.endpoints) as client,
            asyncio.TaskGroup() as tasks,
        ):
            worker = client.new_worker(app)
            await worker.announce()
            tasks.create_task(worker.start())
            emitting = tasks.create_task(emit(client))
            await work_goes_on()
            for node in (1, 2, 3):
                await cluster.change(PRESENT, traffic, node)
                await work_goes_on()
            emitting.cancel()
            worker.stop()
        assert not traffic.account.refused
        assert not [node for node in (1, 2, 3) if "Traceback" in cluster.log(node)]
        await check_account(cluster, traffic.account)
        await check_replicas_agree(cluster)

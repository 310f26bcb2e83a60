"""What another number of partitions must keep of runs."""

import asyncio

from flo import App, Context, NonRetryableError
from tests.access.kit import PATIENCE_S, running
from tests.backup.restore_kit import back_up, client_of, restored


async def _becomes(run, state):
    async with asyncio.timeout(PATIENCE_S):
        while (await run.status()).state != state:  # noqa: ASYNC110
            await asyncio.sleep(0.02)


async def test_a_retried_run_still_waits_for_its_lane(tmp_path):
    app = App()

    @app.function(name="alone", concurrency=1)
    async def alone(ctx: Context, fails: bool) -> None:
        if fails:
            raise NonRetryableError("at once")
        await ctx.sleep("1h")

    async with running(tmp_path / "old") as nodes, client_of(nodes) as client:
        worker = client.new_worker(app)
        working = asyncio.create_task(worker.run())
        retried = await client.start(alone, True)
        await _becomes(retried, "failed")
        inside = await client.start(alone, False)
        await _becomes(inside, "waiting")
        await retried.retry()
        await worker.close()
        await working
        await back_up(nodes, tmp_path / "backups")
    arguments = (tmp_path / "backups", "--partitions", 4)
    async with restored(arguments, tmp_path / "new") as nodes, client_of(nodes) as client:
        assert (await client.runs.get(retried.id).status()).state == "delayed"
        await client.runs.get(inside.id).cancel()
        await _becomes(client.runs.get(retried.id), "ready")

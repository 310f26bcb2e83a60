"""A worker is killed while each library has one finished tool call and one running."""

import asyncio
import sys

from flo import App, Context, FloClient, current_run
from tests.agents.suites.scripted import BUILDERS, calling


def app_of(calls, *, hangs):
    app = App("agents", edition=2)

    async def work(kind: str) -> str:
        """Works."""
        calls.append((current_run().id, kind))
        if hangs and kind == "slow":
            await asyncio.Event().wait()
        return kind

    def script(results):
        calls.append((current_run().id, "model"))
        return calling(("work", {"kind": "slow"}), ("work", {"kind": "fast"}))(results)

    asks = [build(script, [work], stream=True) for build in BUILDERS]

    @app.function
    async def ask(ctx: Context, library: int) -> str:
        return await asks[library]("go")

    return app, ask


async def test_no_finished_call_is_repeated(flo_node):
    calls = []
    app, ask = app_of(calls, hangs=False)
    async with flo_node:
        runs = [await flo_node.client().start(ask, each) for each in range(len(BUILDERS))]
        worker = await asyncio.create_subprocess_exec(
            sys.executable, "-m", __name__, flo_node.endpoint
        )
        try:
            for run in runs:
                while [it.kind for it in (await run.details()).steps].count("step") < 2:
                    assert worker.returncode is None
                    await asyncio.sleep(0.1)
        finally:
            worker.kill()
            await worker.wait()
        await flo_node.clock.jump("10m")
        flo_node.serve(app)
        for run in runs:
            assert await run.result(30) == "slow, fast"
            assert [call for run_id, call in calls if run_id == run.id] == ["slow", "model"]
            chunks = [each.data async for each in run.output() if each.type == "data"]
            assert chunks in (["slow, ", "fast"], ["slow, fast"])


async def main(endpoint):
    app, _ = app_of([], hangs=True)
    async with FloClient(endpoint) as client, client.new_worker(app) as worker:
        await worker.start()


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))

"""Pydantic AI's own suite for durable engines, against a node."""

import pytest
from pydantic_ai.durable_exec.conformance import DurableEngineSuite, EngineRun

from flo import App, Context, RunFailedError
from flo.agents.pydantic_ai import FloDurability


class Engine:
    name = "Flo"

    def __init__(self, client):
        self.client = client
        self.app = App("conformance", edition=2)

        @self.app.function(attempts=1)
        async def ask(ctx: Context, prompt: str) -> str:
            output = (await self.agent.run(prompt)).output
            ctx.now()  # A retry from this step replays all of the agent's.
            return output

        self.function = ask

    def durability(self):
        return FloDurability()

    async def run(self, agent, prompt):
        self.agent = agent
        return await self._ended(await self.client.start(self.function, prompt))

    async def recover(self, run, *, after=None):
        handle = self.client.runs.get(run.id)
        steps = (await handle.details()).steps
        first = steps[-1] if after is None else [it for it in steps if it.kind == "step"][after]
        assert await handle.retry(from_step=first.number)
        return await self._ended(handle)

    async def _ended(self, handle):
        try:
            output = await handle.result(30)
        except RunFailedError as error:
            output = error
        run = EngineRun(handle.id, output)
        for step in (await handle.details()).steps:
            if step.kind == "step":
                units = run.units if step.status == "done" else run.failed
                units.append(step.name.removeprefix(f"{self.agent.name}__"))
        return run


class TestFlo(DurableEngineSuite):
    @pytest.fixture
    async def engine(self, flo_node):
        async with flo_node:
            engine = Engine(flo_node.client())
            flo_node.serve(engine.app)
            yield engine

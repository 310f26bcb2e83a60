"""A chat with an agent whose refunds need approval. It continues after `kill -9`: see README.md."""

import asyncio
import re
import sys

from pydantic_ai import Agent
from pydantic_ai.models.function import DeltaToolCall, FunctionModel

from flo import App, Context, FloClient, current_run
from flo.agents import current_context
from flo.agents.pydantic_ai import FloDurability


async def scripted(messages, _info):
    """Stands in for a language model."""
    last = messages[-1].parts[-1]
    if last.part_kind == "tool-return":
        answer = f"Your refund was {last.content}."
    elif order := re.search(r"[1-9]\d*", last.content):
        yield {0: DeltaToolCall("refund", f'{{"order": {order[0]}}}')}
        return
    else:
        answer = "Which order shall I refund?"
    for word in re.findall(r"\S+ ?", answer):
        await asyncio.sleep(0.05)
        yield word


app = App("support", edition=2)
agent = Agent(
    FunctionModel(stream_function=scripted),
    name="support",
    capabilities=[FloDurability(inline_tools=["refund"], stream=True)],
)


async def say(line: str) -> None:
    current_run().publish(f"{line}\n")


async def pay(order: int) -> str:
    await say(f"[paying for order {order}]")  # A bank would get `current_run().idempotency_key`.
    return "paid"


@agent.tool_plain
async def refund(order: int) -> str:
    """Refunds an order, if a person approves."""
    ctx = current_context()
    await ctx.step(say, f"[type 'approve {order}' or 'deny {order}']")
    if await ctx.receive(f"approval {order}", bool, timeout="3d", default=False):
        return await ctx.step(pay, order)
    return "denied"


@app.function
async def chat(ctx: Context) -> None:
    history = []
    while True:
        result = await agent.run(await ctx.receive("message", str), message_history=history)
        history = result.all_messages()
        await ctx.step(say, "")


async def show(run) -> None:
    source = None
    async for chunk in run.output():
        if chunk.type == "data":
            source = chunk.source
            print(chunk.data, end="", flush=True)
        elif chunk.type == "start" and chunk.source == source:
            print(" [interrupted]")


async def main(directory: str = "flo-data/chat") -> None:
    async with FloClient.open(directory) as client:
        async with client.new_worker(app) as worker:
            working = asyncio.create_task(worker.start())
            run = await client.start(chat, key="ada")  # After a restart, this is the same run.
            showing = asyncio.create_task(show(run))
            while line := await asyncio.to_thread(sys.stdin.readline):
                match line.split():
                    case ["approve" | "deny" as verdict, order]:
                        await run.send(f"approval {order}", verdict == "approve")
                    case _:
                        await run.send("message", line)
            showing.cancel()
        await working


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))

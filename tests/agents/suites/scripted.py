"""The same agent in each library, with a scripted model.

A script gets the results of all earlier tool calls, as text. It returns the answer, or a list of
tool calls as (name, arguments). Each builder returns an async function from prompt to output.
"""

import asyncio
import json
import re
from contextlib import aclosing
from uuid import uuid4

import agents
import pydantic_ai
from agents.testing import ModelStep, ScriptedModel, assistant_message, function_call
from langchain.agents import create_agent
from langchain.agents.structured_output import ProviderStrategy
from langchain_core.language_models import BaseChatModel
from langchain_core.messages import AIMessage, AIMessageChunk
from langchain_core.outputs import ChatGeneration, ChatGenerationChunk, ChatResult
from pydantic_ai.models.function import DeltaToolCall, FunctionModel

import flo.testing
from flo import App, Context
from flo.agents.langchain import FloMiddleware
from flo.agents.openai_agents import FloRunner
from flo.agents.pydantic_ai import FloDurability


def calling(*calls):
    """A script that makes these calls at once, and answers with their results."""
    return lambda results: ", ".join(results) or list(calls)


def function_of(ask, **options):
    @App("agents", edition=2).function(name="ask", **options)
    async def function(ctx: Context) -> str:
        answer = await ask("go")
        await ctx.sleep(0.001)  # Everything is replayed.
        return answer if isinstance(answer, str) else repr(answer)

    return function


async def recorded(ask, **options):
    return await flo.testing.record(function_of(ask, attempts=3), replay=True, **options)


async def answer_of(ask, **options):
    return await flo.testing.run(function_of(ask, attempts=3), replay=True, **options)


async def suspended(run):
    async with asyncio.timeout(30), aclosing(run.follow()) as changes:
        async for details in changes:
            if details.status.state == "waiting":
                return
    raise AssertionError(details)


def _words(text):
    return re.findall(r"\S+\s*", text)


def pydantic_model(script):
    async def respond(messages, _info):
        parts = [part for each in messages for part in each.parts]
        reply = script([str(it.content) for it in parts if it.part_kind in RESULT_PARTS])
        if isinstance(reply, str):
            return pydantic_ai.ModelResponse([pydantic_ai.TextPart(reply)])
        return pydantic_ai.ModelResponse([pydantic_ai.ToolCallPart(*each) for each in reply])

    async def stream(messages, info):
        response = await respond(messages, info)
        for word in _words(response.text or ""):
            yield word
        for index, call in enumerate(response.tool_calls):
            yield {index: DeltaToolCall(call.tool_name, json.dumps(call.args))}

    return FunctionModel(respond, stream_function=stream)


def with_pydantic_ai(script, tools=(), output=None, capabilities=(), **options):
    agent = pydantic_ai.Agent(
        pydantic_model(script),
        name="agent",
        tools=tools,
        output_type=pydantic_ai.PromptedOutput(output) if output else str,
        capabilities=[*capabilities, FloDurability(**options)],
    )

    async def ask(prompt):
        return (await agent.run(prompt)).output

    return ask


class ChatModel(BaseChatModel):
    script: object

    @property
    def _llm_type(self):
        return "scripted"

    def bind_tools(self, _tools, **_):
        return self

    def _reply(self, messages):
        reply = self.script([each.text for each in messages if each.type == "tool"])
        if isinstance(reply, str):
            return AIMessage(reply)
        calls = [{"name": name, "args": args, "id": uuid4().hex} for name, args in reply]
        return AIMessage("", tool_calls=calls)

    def _generate(self, messages, *_args, **_):
        return ChatResult(generations=[ChatGeneration(message=self._reply(messages))])

    async def _astream(self, messages, *_args, **_):
        reply = self._reply(messages)
        for word in _words(reply.text) or [""]:
            yield ChatGenerationChunk(message=AIMessageChunk(word, tool_calls=reply.tool_calls))


def with_langchain(script, tools=(), output=None, **options):
    agent = create_agent(
        ChatModel(script=script),
        tools,
        response_format=output and ProviderStrategy(output),
        middleware=[FloMiddleware(**options)],
    )

    async def ask(prompt):
        state = await agent.ainvoke({"messages": [prompt]})
        return state["structured_response"] if output else state["messages"][-1].content

    return ask


def openai_model(script):
    def respond(call):
        model.enqueue(ModelStep.respond(respond))
        reply = script([str(each["output"]) for each in call.input if "output" in each])
        if isinstance(reply, str):
            return [assistant_message(reply)]
        return [function_call(*each, call_id=uuid4().hex) for each in reply]

    model = ScriptedModel([ModelStep.respond(respond)])
    return model


def with_openai_agents(script, tools=(), output=None, **options):
    tools = [
        agents.function_tool(it, failure_error_function=None) if callable(it) else it
        for it in tools
    ]
    agent = agents.Agent("agent", model=openai_model(script), tools=tools, output_type=output)
    runner = FloRunner(**options)

    async def ask(prompt):
        return (await runner.run(agent, prompt)).final_output

    return ask


RESULT_PARTS = ("tool-return", "retry-prompt")
BUILDERS = (with_pydantic_ai, with_langchain, with_openai_agents)

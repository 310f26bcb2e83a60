"""Features that only one library has."""

import json
from contextvars import copy_context
from dataclasses import dataclass
from datetime import timedelta

import agents
import httpx2
import openai
import pydantic_ai
import pytest
from agents.mcp import MCPServer
from langchain.agents import create_agent
from langchain.agents.structured_output import ToolStrategy
from langchain.tools import ToolRuntime, tool
from langchain_core.documents import Document
from langchain_core.messages import ToolMessage
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.checkpoint.serde.jsonplus import JsonPlusSerializer
from langgraph.types import Command, interrupt
from mcp import types as mcp
from pydantic import BaseModel
from pydantic_ai.capabilities import HandleDeferredToolCalls, ModelFallback

from flo import App, Context
from flo.agents import current_context
from flo.agents.langchain import FloMiddleware
from flo.agents.openai_agents import FloRunner
from flo.agents.pydantic_ai import FloDurability
from tests.agents.suites import scripted
from tests.agents.suites.scripted import ChatModel, answer_of, calling, openai_model, recorded
from tests.support.waiting import until


class Refund(BaseModel):
    amount: int


@dataclass
class Voucher:
    amount: int


async def pay(amount: int = 1000) -> Refund:
    """Pays."""
    return Refund(amount=amount)


def step_names(record):
    assert record.error is None
    return [each.name for each in record.steps if each.kind == "step"]


async def test_pydantic_ai_shows_the_model_a_request_to_retry():
    calls = []

    async def picky() -> str:
        calls.append(1)
        raise pydantic_ai.ModelRetry("try again")

    ask = scripted.with_pydantic_ai(calling(("picky", {})), [picky])
    assert (await answer_of(ask), calls) == ("try again", [1])


async def test_pydantic_ai_falls_back_to_another_model():
    def refuse(_results):
        raise pydantic_ai.ModelHTTPError(404, "first")

    spare = scripted.pydantic_model(lambda _: "spare")
    options = {"capabilities": [ModelFallback(spare)], "models": {"spare": spare}}
    assert await answer_of(scripted.with_pydantic_ai(refuse, **options)) == "spare"


async def test_pydantic_ai_streams_beside_a_handler_that_gets_each_event_once():
    kinds = []

    async def handler(_ctx, events):
        kinds.extend([each.event_kind async for each in events])

    options = {"stream": True, "event_stream_handler": handler}
    await answer_of(scripted.with_pydantic_ai(calling(("pay", {})), [pay], **options))
    assert (kinds.count("part_start"), kinds.count("function_tool_call")) == (2, 1)


async def test_pydantic_ai_refuses_tools_that_would_get_no_steps():
    agent = pydantic_ai.Agent("test", capabilities=[FloDurability(name="agent")])
    toolsets = [pydantic_ai.FunctionToolset([pay])]
    assert "UserError" in (await recorded(lambda it: agent.run(it, toolsets=toolsets))).error


@pytest.mark.parametrize("is_answered", [True, False])
async def test_pydantic_ai_waits_for_a_resume_token(flo_node, is_answered):
    asked, app = [], App("agents", edition=2)

    async def notify(_ctx, requests, token):
        asked.append((token, requests.approvals[0].tool_call_id))

    ask = scripted.with_pydantic_ai(
        calling(("pay", {})),
        [pydantic_ai.Tool(pay, requires_approval=True)],
        capabilities=[HandleDeferredToolCalls(notify, timeout=timedelta(days=3))],
    )

    @app.function
    async def function(ctx: Context) -> str:
        return await ask("go")

    async with flo_node:
        flo_node.serve(app)
        await flo_node.client().start(function)
        [(token, call_id)] = await until(lambda: asked)
        run = flo_node.client().runs.get(token.partition(":")[0])
        await scripted.suspended(run)
        if is_answered:
            await run.send(token, {"approvals": {call_id: True}})
        else:
            await flo_node.clock.advance("3d")
        assert ("1000" if is_answered else "no answer within 3 days") in await run.result(30)
    assert len(asked) == 1


async def langchain_run(script, tools, read, serde=None, **options):
    middleware = [FloMiddleware(serde=serde)]
    agent = create_agent(ChatModel(script=script), tools, middleware=middleware, **options)

    async def ask(prompt):
        return read(await agent.ainvoke({"messages": [prompt]}, {"thread_id": "1"}))

    return await recorded(ask)


@pytest.mark.parametrize("artifact", [{"a": 1}, b"\xff", [Document("text")], Refund(amount=1)])
async def test_langchain_keeps_artifacts(artifact):
    @tool(response_format="content_and_artifact")
    async def search():
        """Searches."""
        return "found", artifact

    given = [calling(("search", {})), [search], lambda state: state["messages"][2].artifact]
    if isinstance(artifact, Refund):
        assert "FloMiddleware(serde=" in (await langchain_run(*given)).error
        given.append(JsonPlusSerializer(allowed_msgpack_modules=[Refund]))
    assert (await langchain_run(*given)).output == repr(artifact)


async def test_langchain_keeps_commands_and_errors_for_the_model():
    async def update(runtime: ToolRuntime):
        """Updates the state."""
        return Command(update={"messages": [ToolMessage("new", tool_call_id=runtime.tool_call_id)]})

    script = calling(("update", {}), ("x" * 300, {}), ("pay", {"amount": "much"}))
    answer = await answer_of(scripted.with_langchain(script, [update, pay]))
    assert answer.startswith("new, ")
    assert "not a valid tool" in answer
    assert "valid integer" in answer


async def test_langchain_keeps_the_chosen_member_of_a_union():
    script, union = calling(("Voucher", {"amount": 1})), ToolStrategy(Refund | Voucher)
    ran = await langchain_run(
        script, [], lambda it: it["structured_response"], response_format=union
    )
    assert ran.output == "Voucher(amount=1)"


async def test_langchain_refuses_checkpointers_and_interrupts():
    async def stop():
        """Interrupts."""
        interrupt("sure?")

    given = calling(("stop", {})), [stop], str
    assert "name 'stop' in inline_tools" in (await langchain_run(*given)).error
    record = await langchain_run(*given, checkpointer=InMemorySaver())
    assert "remove the checkpointer" in record.error


async def test_langchain_blocks_only_outside_of_durable_functions():
    agent = create_agent(ChatModel(script=lambda _: "hello"), middleware=[FloMiddleware()])

    async def ask(prompt):
        return agent.invoke({"messages": [prompt]})["messages"][-1].content

    assert await ask("go") == "hello"
    assert "await it in an `async def` function" in (await recorded(ask)).error


def asking(agent, stream=False, **options):
    async def ask(prompt):
        return (await FloRunner(stream=stream).run(agent, prompt, **options)).final_output

    return ask


@pytest.mark.parametrize("wrap", [agents.handoff, lambda agent: agent])
async def test_openai_follows_handoffs_and_continues_with_the_last_agent(wrap):
    first = agents.Agent("first", model=openai_model(calling(("transfer_to_second", {}))))
    model = openai_model(lambda results: "paid" if len(results) > 1 else [("pay", {})])
    second = agents.Agent("second", model=model, tools=[agents.function_tool(pay)])
    first.handoffs, second.handoffs = [wrap(second)], [wrap(first)]

    async def ask(prompt):
        result = await FloRunner().run(first, prompt)
        return await asking(result.last_agent)(result.to_input_list())

    assert step_names(await recorded(ask)) == ["model", "model", "tool pay", "model", "model"]
    assert (second.model, len(model.calls)) == (model, 3)


@pytest.mark.parametrize("arguments", [{"amount": 500}, {}])
async def test_openai_resumes_after_its_own_approval(arguments):
    async def is_large(_context, given, _call_id):
        return given.get("amount", 0) > 100  # The SDK asks anyway if it fills in a default.

    tools = [agents.function_tool(pay, needs_approval=is_large)]
    agent = agents.Agent("agent", model=openai_model(calling(("pay", arguments))), tools=tools)

    async def ask(prompt):
        result = await FloRunner().run(agent, prompt)
        state = result.to_state()
        await current_context().receive("approval")
        state.approve(*result.interruptions)
        return await asking(agent)(state)

    record = await recorded(ask, messages={"approval": True})
    assert step_names(record) == ["model", "tool pay", "model"]


@pytest.mark.parametrize("behavior", ["run_llm_again", "stop_on_first_tool"])
@pytest.mark.parametrize("options", [{}, {"output_type": Refund}, {"timeout": 30}])
async def test_openai_gets_the_same_tool_outputs_as_without_flo(behavior, options):
    outputs = [Refund(amount=1), OSError("broken")]
    if behavior == "run_llm_again" and not options:
        image = agents.ToolOutputImage(file_id="1")
        outputs += [None, {"a": [1]}, {1: (b"\xff",)}, [Voucher(1)], image, [image]]

    async def get(index: int):
        if isinstance(outputs[index], Exception):
            raise outputs[index]
        return outputs[index]

    agent = agents.Agent(
        "agent",
        model=openai_model(calling(*[("get", {"index": it}) for it in range(len(outputs))])),
        tools=[agents.function_tool(get, **options)],
        tool_use_behavior=behavior,
        output_type=Refund if behavior == "stop_on_first_tool" else None,
    )
    expected = await asking(agent)("go")
    assert await answer_of(asking(agent)) in (expected, repr(expected))


async def test_openai_adds_to_a_session_once():
    session = agents.SQLiteSession("chat")
    agent = agents.Agent("agent", model=openai_model(lambda _: "hello"))
    assert await answer_of(asking(agent, session=session)) == "hello"
    assert [each["role"] for each in await session.get_items()] == ["user", "assistant"]
    session.close()


async def test_openai_calls_mcp_tools_and_agents_as_steps():
    class Server(MCPServer):
        name = "server"
        connect = cleanup = list_prompts = get_prompt = None

        async def list_tools(self, *_):
            return [mcp.Tool(name="remote", input_schema={"type": "object"})]

        async def call_tool(self, *_args, **_):
            return mcp.CallToolResult(content=[mcp.TextContent(type="text", text="far")])

    inner = agents.Agent("inner", model=openai_model(lambda _: "near")).as_tool("inner", "Asks.")
    model = openai_model(calling(("remote", {}), ("inner", {"input": "go"})))
    ask = asking(agents.Agent("agent", model=model, tools=[inner], mcp_servers=[Server()]))
    record = await recorded(ask)
    assert sorted(step_names(record)) == ["model", "model", "tool inner", "tool remote"]
    assert record.output == await ask("go")


async def test_openai_refuses_tools_that_would_get_no_steps():
    ask = scripted.with_openai_agents(calling(), [agents.LocalShellTool(print)])
    assert "LocalShellTool again: use a function tool" in (await recorded(ask)).error


@pytest.mark.parametrize("stream", [False, True])
async def test_openai_sends_a_named_model_the_same_request_as_without_flo(stream):
    bodies = []
    text = {"type": "output_text", "text": "hello", "annotations": []}
    message = {"type": "message", "id": "m", "role": "assistant", "status": "completed"}
    usage = {"input_tokens": 3, "output_tokens": 4, "total_tokens": 7}
    response = {"id": "r", "output": [{**message, "content": [text]}], "usage": usage}

    def answer(request):
        bodies.append(json.loads(request.content))
        if not bodies[-1].pop("stream", False):
            return httpx2.Response(200, json=response)
        event = json.dumps({"type": "response.completed", "response": response})
        return httpx2.Response(200, text=f"data: {event}\n\n")

    async def ask(prompt):
        agent = agents.Agent("agent", model="gpt-5")
        result = await FloRunner(stream=stream).run(agent, prompt, run_config=config)
        used = result.context_wrapper.usage
        return f"{result.final_output} {used.requests} {used.total_tokens}"

    async with httpx2.AsyncClient(transport=httpx2.MockTransport(answer)) as http:
        client = openai.AsyncOpenAI(api_key="none", base_url="http://127.0.0.1", http_client=http)
        config = agents.RunConfig(model_provider=agents.OpenAIProvider(openai_client=client))
        assert await ask("go") == await answer_of(ask) == "hello 1 7"
    assert bodies == [bodies[0]] * 2


async def test_an_agent_is_suspended_though_a_connection_keeps_its_context(flo_node):
    contexts, app = [], App("agents", edition=2)

    def script(results):
        contexts.append(copy_context())
        return calling(("approve", {}))(results)

    async def approve() -> str:
        return await current_context().receive("approval", str)

    ask = scripted.with_pydantic_ai(script, [approve], inline_tools=["approve"])

    @app.function
    async def function(ctx: Context) -> str:
        return await ask("go")

    async with flo_node:
        flo_node.serve(app)
        run = await flo_node.client().start(function)
        await scripted.suspended(run)
        await run.send("approval", "yes")
        assert (await run.result(30), len(contexts)) == ("yes", 2)

"""Durable agents of the OpenAI Agents SDK, through wrappers of their models, tools and session."""

from collections.abc import AsyncIterable, Iterable
from copy import copy
from dataclasses import replace
from functools import partial
from typing import Any

import agents
from agents.tool import invoke_function_tool
from agents.usage import deserialize_usage, serialize_usage
from openai.types.responses import Response
from pydantic import TypeAdapter
from pydantic_core import to_jsonable_python

from flo.agents._steps import is_durable, model_step, step, tool_names
from flo.exceptions import StepError, ValidationError
from flo.functions.current import current_run

_SHELL_TOOLS = (agents.LocalShellTool, agents.ShellTool)
_UNSUPPORTED_TOOLS = (*_SHELL_TOOLS, agents.ApplyPatchTool, agents.ComputerTool, agents.CustomTool)
_CONTENT = (agents.ToolOutputText, agents.ToolOutputImage, agents.ToolOutputFileContent)
_RESPONSE_FIELDS = ("response_id", "request_id", "raw_usage", "checkpoint_reason", "end_turn")


class FloRunner:
    """Takes the place of `agents.Runner`, and makes the calls of models, tools and the session
    steps of the calling durable function, also after handoffs. Elsewhere agents run as usual.

    Args:
        inline_tools: The names of tools that are no steps, and so can wait. Replays execute them.
        stream: Whether to publish the model's text as the run's output.
    """

    def __init__(self, *, inline_tools: Iterable[str] = (), stream: bool = False) -> None:
        self._inline_tools = tool_names(inline_tools)
        self._stream = stream

    async def run(
        self, starting_agent: agents.Agent[Any], input: Any, **options: Any
    ) -> agents.RunResult:
        """Like `Runner.run`. Hooks and the result see copies of the agents."""
        if not is_durable():
            return await agents.Runner.run(starting_agent, input, **options)
        config = options.get("run_config") or {}
        config = agents.RunConfig(**config) if isinstance(config, dict) else config
        inner = config.model_provider
        provider = _Proxy(inner, get_model=lambda name: self._model(inner.get_model(name)))
        model = self._model(config.model)
        options["run_config"] = replace(config, model=model, model_provider=provider)
        if options.get("session") is not None:
            options["session"] = _Session(options["session"])
        try:
            return await agents.Runner.run(self._agent(starting_agent, {}), input, **options)
        except agents.UserError as error:
            # The SDK wraps a tool's error, which would hide that a retry of the run is useless.
            if isinstance(error.__cause__, StepError | ValidationError):
                raise error.__cause__ from None
            raise

    def _agent(self, agent: Any, copies: dict[int, Any]) -> Any:
        """Also for a `Handoff`. Handoffs may form a cycle, so each is copied once."""
        agent = getattr(agent, "_flo_original", agent)
        if id(agent) in copies:
            return copies[id(agent)]
        made = copies[id(agent)] = copy(agent)
        made._flo_original = agent

        async def hand_off(*args: object) -> object:
            return self._agent(await agent.on_invoke_handoff(*args), copies)

        async def get_all_tools(context: object) -> list[object]:
            tools = await type(agent).get_all_tools(made, context)
            return [self._tool(each, agent.output_type) for each in tools]

        if isinstance(agent, agents.Handoff):
            made.on_invoke_handoff = hand_off
        else:
            made.model, made.get_all_tools = self._model(agent.model), get_all_tools
            made.handoffs = [self._agent(each, copies) for each in agent.handoffs]
        return made

    def _model(self, model: Any) -> object:
        async def request(*args: object, **keywords: object) -> object:
            if self._stream:
                return await _streamed(model.stream_response(*args, **keywords))
            response = await model.get_response(*args, **keywords)
            fields = {name: getattr(response, name) for name in _RESPONSE_FIELDS}
            return _dump(response.output, serialize_usage(response.usage), **fields)

        async def get_response(*args: object, **keywords: object) -> object:
            if not is_durable():  # An agent that is a tool inherits the provider.
                return await model.get_response(*args, **keywords)
            stored = await model_step("model", partial(request, *args, **keywords), _is_permanent)
            # Without validation, as the client reads a response.
            output = Response.construct(output=stored.pop("output")).output
            return agents.ModelResponse(output, deserialize_usage(stored.pop("usage")), **stored)

        is_name = not isinstance(model, agents.Model)
        return model if is_name else _Proxy(model, get_response=get_response)

    def _tool(self, tool: Any, output_type: Any) -> object:
        if isinstance(tool, _UNSUPPORTED_TOOLS):
            raise ValidationError(
                f"each replay would execute the {type(tool).__name__} again: use a function tool"
            )
        if not isinstance(tool, agents.FunctionTool) or tool.name in self._inline_tools:
            return tool

        async def call(context: object, text: str) -> object:
            output = await (
                invoke_function_tool(function_tool=tool, context=context, arguments=text)
                if tool.timeout_seconds
                else tool.on_invoke_tool(context, text)
            )
            is_typed = type(output) is output_type  # It may become the agent's result.
            plain = _plain(output, has_schema=is_typed or tool.output_json_schema is not None)
            # The SDK notes on the context that the output is an error's text, and needs no schema.
            flags = [name for name, value in vars(context).items() if value is True]
            return {"output": plain, "is_typed": is_typed, "flags": flags}

        async def invoke(context: Any, text: str) -> object:
            work = partial(call, context, text)
            stored = await step(f"tool {tool.name}", work, _is_permanent, context.tool_call_id)
            vars(context).update(dict.fromkeys(stored["flags"], True))
            if stored["is_typed"]:
                return TypeAdapter(output_type).validate_python(stored["output"], strict=False)
            return stored["output"]

        made = copy(tool)
        made.timeout_seconds = None  # It applies inside the step.
        made.on_invoke_tool = _Proxy(tool.on_invoke_tool, _call=invoke)
        return made


class _Proxy:
    """Replaces some methods of an object, and passes `isinstance` as that object. The SDK needs
    this, for example, to check a tool's arguments before it asks `needs_approval`."""

    def __init__(self, inner: object, **methods: object) -> None:
        vars(self).update(methods, _inner=inner)

    def __getattribute__(self, name: str) -> Any:
        own = super().__getattribute__("__dict__")
        if name in own or (name.startswith("__") and name != "__class__"):
            return super().__getattribute__(name)
        return getattr(own["_inner"], name)

    def __call__(self, *args: object) -> object:
        return self._call(*args)


class _Session:
    """A replay reads the history as it was, and adds nothing to it."""

    def __init__(self, inner: agents.Session) -> None:
        self._inner = inner
        self.session_id = inner.session_id
        self.session_settings = getattr(inner, "session_settings", None)
        for name in ("get_items", "add_items", "pop_item", "clear_session"):
            setattr(self, name, partial(self._call, name))

    async def _call(self, name: str, *args: object, **keywords: object) -> object:
        work = partial(getattr(self._inner, name), *args, **keywords)
        return await step(f"session {name}", work, _is_permanent)


async def _streamed(events: AsyncIterable[Any]) -> object:
    response, items = None, []
    async for event in events:
        if event.type == "response.output_text.delta":
            current_run().publish(event.delta)
        elif event.type == "response.output_item.done":
            items.append(event.item)
        elif event.type == "response.completed":
            response = event.response
        elif event.type == "response.incomplete":
            raise agents.ModelBehaviorError(f"incomplete: {event.response.incomplete_details}")
        elif event.type == "response.failed":
            raise ConnectionError(f"the response has failed: {event.response.error}")
    if response is None:
        raise ConnectionError("the model's stream has ended without a complete response")
    usage = response.usage.to_dict(mode="json") if response.usage else {}
    return _dump(response.output or items, {**usage, "requests": 1}, response_id=response.id)


def _dump(output: Iterable[Any], usage: object, **fields: object) -> object:
    return {"output": [each.to_dict(mode="json") for each in output], "usage": usage, **fields}


def _plain(output: object, *, has_schema: bool) -> object:
    """The JSON value for which the SDK tells the model the same as for a tool's output."""
    parts = output if isinstance(output, list | tuple) else [output]
    if has_schema or any(isinstance(each, _CONTENT) for each in parts):
        return to_jsonable_python(output, round_trip=True)
    if not isinstance(output, dict | list | int | float | None):
        return str(output)
    plain = to_jsonable_python(output, fallback=str, bytes_mode="base64", inf_nan_mode="null")
    return plain if str(plain) == str(output) else str(output)


def _is_permanent(error: Exception) -> bool:
    is_timeout = isinstance(error, agents.ToolTimeoutError | agents.ModelTimeoutError)
    return isinstance(error, agents.AgentsException) and not is_timeout

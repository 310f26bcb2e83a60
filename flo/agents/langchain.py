"""Durable agents of LangChain's `create_agent`, through a middleware."""

from base64 import b64decode, b64encode
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from typing import Any, TypeAlias, get_args

from langchain.agents.middleware import AgentMiddleware, ModelRequest, ModelResponse
from langchain.agents.structured_output import StructuredOutputError
from langchain_core.messages import BaseMessage, message_to_dict, messages_from_dict
from langchain_core.runnables import RunnableLambda
from langgraph.checkpoint.base import BaseCheckpointSaver
from langgraph.checkpoint.serde.base import SerializerProtocol
from langgraph.checkpoint.serde.jsonplus import JsonPlusSerializer
from langgraph.config import get_config
from langgraph.errors import GraphBubbleUp
from langgraph.prebuilt.tool_node import ToolCallRequest
from pydantic import TypeAdapter
from pydantic_core import to_jsonable_python

from flo.agents._steps import NEEDS_ASYNC, is_durable, model_step, step, tool_names
from flo.exceptions import ValidationError
from flo.functions.current import current_run

_Handler: TypeAlias = Callable[[Any], Awaitable[Any]]


class FloMiddleware(AgentMiddleware):
    """Makes an agent's model and tool calls steps of the durable function that runs it. Elsewhere
    the agent runs as usual. Put it last in the list.

    Args:
        inline_tools: The names of tools that are no steps, and so can wait. Replays execute them.
        stream: Whether to publish the model's text as the run's output.
        serde: Stores the artifacts and commands of tools. Default: LangGraph's serializer,
            limited to the types that it considers safe.
    """

    def __init__(
        self,
        *,
        inline_tools: Iterable[str] = (),
        stream: bool = False,
        serde: SerializerProtocol | None = None,
    ) -> None:
        self._inline_tools = tool_names(inline_tools)
        self._stream = stream
        self._serde = serde or JsonPlusSerializer(allowed_msgpack_modules=None)

    def wrap_model_call(self, request: object, handler: Callable[[Any], object]) -> object:
        if is_durable():
            raise ValidationError(NEEDS_ASYNC)
        return handler(request)

    wrap_tool_call = wrap_model_call

    async def awrap_model_call(self, request: ModelRequest, handler: _Handler) -> ModelResponse:
        if not is_durable():
            return await handler(request)
        if any(isinstance(it, BaseCheckpointSaver) for it in get_config()["configurable"].values()):
            raise ValidationError(
                "each replay would add its messages to the agent's checkpointer again: remove the"
                " checkpointer, and keep the messages in a variable of the durable function"
            )

        async def call() -> object:
            response = await (_streamed(request, handler) if self._stream else handler(request))
            messages, value = list(map(self._dump, response.result)), response.structured_response
            plain = to_jsonable_python(value, by_alias=False, round_trip=True)
            return {"messages": messages, "structured": plain, "type": type(value).__name__}

        stored = await model_step("model", call, _is_permanent)
        structured, schema = stored["structured"], getattr(request.response_format, "schema", {})
        if structured is not None and not isinstance(schema, dict):
            members = {getattr(each, "__name__", None): each for each in get_args(schema)}
            adapter: TypeAdapter[object] = TypeAdapter(members.get(stored["type"], schema))
            structured = adapter.validate_python(structured, strict=False, by_name=True)
        return ModelResponse([self._load(each) for each in stored["messages"]], structured)

    async def awrap_tool_call(self, request: ToolCallRequest, handler: _Handler) -> object:
        name = request.tool_call["name"]
        if not is_durable() or name in self._inline_tools:
            return await handler(request)

        async def call() -> object:
            try:
                return self._dump(await handler(request))
            except GraphBubbleUp as error:
                raise ValidationError(
                    f"a step cannot interrupt the graph: name {name!r} in inline_tools, and let it"
                    " wait with current_context().receive"
                ) from error

        # The model may make up a name that no step can have.
        known = name if request.tool else "(unknown)"
        return self._load(await step(f"tool {known}", call, _is_permanent, request.tool_call["id"]))

    def _dump(self, value: Any) -> object:
        """Messages are plain JSON, which operators can read and patch."""
        if isinstance(value, BaseMessage):
            stored = message_to_dict(value)
            if getattr(value, "artifact", None) is not None:
                stored["data"]["artifact"] = self._dump(value.artifact)
            with suppress(ValueError):
                plain = to_jsonable_python(stored)
                if plain["data"]["content"] == value.content:  # Some providers put bytes there.
                    return plain
        with suppress(TypeError):
            kind, data = self._serde.dumps_typed(value)
            loaded = self._serde.loads_typed((kind, data))
            if self._serde.dumps_typed(loaded) == (kind, data) or loaded == value:
                return [kind, b64encode(data).decode()]
        raise ValidationError(
            "the tool's artifact or command cannot be stored: use JSON values, or allow its classes"
            " with FloMiddleware(serde=JsonPlusSerializer(allowed_msgpack_modules=[...]))"
        )

    def _load(self, stored: Any) -> Any:
        if isinstance(stored, dict):
            if artifact := stored["data"].get("artifact"):
                stored["data"]["artifact"] = self._load(artifact)
            return messages_from_dict([stored])[0]
        kind, data = stored
        return self._serde.loads_typed((kind, b64decode(data)))


async def _streamed(request: ModelRequest, handler: _Handler) -> ModelResponse:
    async for event in RunnableLambda(handler).astream_events(request, version="v2"):
        if event["event"] == "on_chat_model_stream" and (text := event["data"]["chunk"].text):
            current_run().publish(str(text))
    return event["data"]["output"]  # The last event is the end of the handler.


def _is_permanent(error: Exception) -> bool:
    return isinstance(error, StructuredOutputError) or not getattr(error, "is_retryable", True)

"""Durable agents of Pydantic AI, through its interface for durable engines."""

from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Iterable, Mapping
from datetime import timedelta
from typing import Any

from pydantic_ai import RunContext, durable_exec
from pydantic_ai.exceptions import ModelAPIError
from pydantic_ai.messages import PartDeltaEvent, PartStartEvent, TextPart, TextPartDelta
from pydantic_ai.models import Model

from flo.agents._steps import current_context, is_durable, model_step, step, tool_names
from flo.exceptions import StepError, ValidationError, WaitTimeoutError
from flo.functions._runtime.user_code.scope import running
from flo.functions.current import current_run


class FloDurability(durable_exec.BaseDurabilityCapability[Any]):
    """A capability that makes an agent's model and tool calls steps of the durable function that
    runs it. Elsewhere the agent runs as usual.

    Args:
        inline_tools: The names of tools that are no steps, and so can wait. Replays execute them.
        stream: Whether to publish the model's text as the run's output.
        name: The prefix of the steps' names. Default: the agent's name.
        models: Other models that a run may select, by id.
        event_stream_handler: Receives the agent's events, in steps.
    """

    engine_spec = durable_exec.DurabilityEngineSpec(
        engine_name="Flo",
        durable_unit_noun="step",
        durable_container_noun="durable function",
        codec=durable_exec.JSON_CODEC,
        serialization_failure=lambda error: ValidationError(f"the result must be JSON: {error}"),
        # Toolsets that are passed to `run` would get no steps.
        unsupported_runtime_toolset_kinds=frozenset({"function", "mcp", "dynamic"}),
        # A replay connects to no MCP server.
        toolset_lifecycles={
            "function": "enter-always",
            "mcp": "enter-outside-durable",
            "dynamic": "enter-never",
        },
    )

    def __init__(
        self,
        *,
        inline_tools: Iterable[str] = (),
        stream: bool = False,
        name: str | None = None,
        models: Mapping[str, Model] | None = None,
        event_stream_handler: Callable[..., Awaitable[None]] | None = None,
    ) -> None:
        self._inline_tools = tool_names(inline_tools)
        self._handler = event_stream_handler
        handler = self._publish if stream else event_stream_handler
        super().__init__(name=name, models=models, event_stream_handler=handler)

    @property
    def in_durable_context(self) -> bool:
        return is_durable()

    def get_durable_operation_backend(self) -> "_Backend":
        # An operation's configuration is whether it is a step.
        config = durable_exec.RoleBasedOperationConfig(
            model=True,
            event=self._handler is not None,
            capability=True,
            tool=True,
            resolve_tool=lambda _operation, _tool, name: name not in self._inline_tools,
        )
        return _Backend(agent_name=self.name, default_model_id=self.default_model_id, config=config)

    def get_default_run_id(self) -> str | None:
        if not is_durable():
            return None
        ctx = current_context()  # Its random numbers repeat after `continue_as_new`.
        return f"{ctx.run_id}-{ctx.now().timestamp():.3f}-{ctx.random.randbytes(8).hex()}"

    def get_default_conversation_id(self, run_id: str) -> str | None:
        return durable_exec.conversation_id_from_run_id(run_id) if is_durable() else None

    async def durable_sleep(self, seconds: float) -> None:
        await current_context().sleep(max(seconds, 0))

    def external_event_waiter(self) -> "_Waiter":
        return _Waiter()

    async def _publish(self, ctx: RunContext[Any], events: AsyncIterable[object]) -> None:
        published = _published(events)
        if self._handler is not None:
            await self._handler(ctx, published)
        async for _ in published:
            pass


async def _published(events: AsyncIterable[Any]) -> AsyncIterator[object]:
    async for event in events:
        text = ""
        if isinstance(event, PartStartEvent) and isinstance(event.part, TextPart):
            text = event.part.content
        elif isinstance(event, PartDeltaEvent) and isinstance(event.delta, TextPartDelta):
            text = event.delta.content_delta
        if text and running.get() is not None:
            current_run().publish(text)
        yield event


class _Backend(durable_exec.JournalCallableOperationBackend[bool]):
    async def execute(
        self,
        *,
        operation_id: Any,
        name: str,
        body: Callable[[], Awaitable[object]],
        cache_key: tuple[Any, ...],
        config: bool,
    ) -> object:
        if not (config and is_durable()):
            return await body()
        if isinstance(operation_id, durable_exec.ModelRequestId):
            try:
                return await model_step(name, body, durable_exec.is_non_retryable)
            except StepError as error:
                raise ModelStepError(operation_id.model_name, error) from None
        call_ids = (each.tool_call_id for each in cache_key if isinstance(each, RunContext))
        return await step(name, body, durable_exec.is_non_retryable, next(call_ids, None))

    def execution_attempt(self) -> int:
        return current_run().attempt


class ModelStepError(ModelAPIError, StepError):
    """A model's step has failed. As a `ModelAPIError` it makes `ModelFallback` try the next one."""

    def __init__(self, model_name: str, cause: StepError) -> None:
        super().__init__(model_name, str(cause))
        StepError.__init__(self, cause.step, cause.error)


class _Waiter(durable_exec.ExternalEventWaiter):
    """A resume token is the name of a message. It begins with the run's id and a colon."""

    async def wait(
        self, name: str, *, ask: Callable[[str], Awaitable[object]], timeout: timedelta | None
    ) -> object:
        async def hand_out() -> object:
            token = f"{current_run().id}:{current_run().idempotency_key}"
            return [token, await ask(token)]

        token, answer = await step(name, hand_out, durable_exec.is_non_retryable)
        if answer is not None:
            return answer
        try:
            return await current_context().receive(token, timeout=timeout)
        except WaitTimeoutError as error:
            raise durable_exec.ExternalEventError(f"no answer within {timeout}") from error

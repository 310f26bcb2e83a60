"""The part of a client that starts runs, emits events, and makes workers."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, cast, overload

from flo.argument_types import Duration
from flo.functions._sourcing.subscription import Subscription
from flo.functions._store.arguments import span_ms
from flo.functions._store.event_records import new_event
from flo.functions._store.gateway import result_codec
from flo.functions.app import App, Function, In, Out
from flo.functions.endpoint import FunctionEndpoint
from flo.functions.run import Run
from flo.functions.run_types import Emitted
from flo.functions.runs import RunOperations
from flo.functions.worker import FunctionWorker
from flo.wire.run_terms import DEFAULT_PRIORITY

if TYPE_CHECKING:
    from flo.client import FloClient


class FunctionCalls:
    """The methods of a client for functions."""

    runs: RunOperations

    @overload
    async def start(
        self,
        function: Function[In, Out],
        value: In | None = None,
        *,
        key: str | None = None,
        delay: Duration = 0,
        priority: int = DEFAULT_PRIORITY,
        labels: Mapping[str, object] | None = None,
    ) -> Run[Out]: ...
    @overload
    async def start(
        self,
        function: str,
        value: object = None,
        *,
        key: str | None = None,
        delay: Duration = 0,
        priority: int = DEFAULT_PRIORITY,
        labels: Mapping[str, object] | None = None,
    ) -> Run[Any]: ...
    async def start(
        self,
        function: Function[Any, Any] | str,
        value: object = None,
        *,
        key: str | None = None,
        delay: Duration = 0,
        priority: int = DEFAULT_PRIORITY,
        labels: Mapping[str, object] | None = None,
    ) -> Run[Any]:
        """Starts a run of a function with `value` as its input; it waits for a worker if need be.

        key: the same key is the same run of this function, for as long as that is kept.
        delay: seconds, or text such as "10m", before a worker may take it.
        priority: 0 to 255; the highest is taken first.
        labels: only a worker with all of these gets the run.

        Raises ValidationError for an input that does not fit the function's annotation, and
        NotFoundError for a name that is not defined.

        Example:
            run = await client.start(greet, "Ada", key="ada")
            print(await run.result())  # Hello, Ada
        """
        gateway = self.runs._gateway
        body = gateway.new_start(
            function, value, key=key, delay=delay, priority=priority, labels=labels
        )
        codec = result_codec(function)
        started = await gateway.start(function, body)
        return Run(gateway, body.run, codec, existed=started.existed)

    @overload
    async def call(
        self,
        function: Function[In, Out],
        value: In | None = None,
        *,
        key: str | None = None,
        delay: Duration = 0,
        priority: int = DEFAULT_PRIORITY,
        labels: Mapping[str, object] | None = None,
        timeout: Duration | None = None,
    ) -> Out: ...
    @overload
    async def call(
        self,
        function: str,
        value: object = None,
        *,
        key: str | None = None,
        delay: Duration = 0,
        priority: int = DEFAULT_PRIORITY,
        labels: Mapping[str, object] | None = None,
        timeout: Duration | None = None,
    ) -> Any: ...
    async def call(
        self,
        function: Function[Any, Any] | str,
        value: object = None,
        *,
        key: str | None = None,
        delay: Duration = 0,
        priority: int = DEFAULT_PRIORITY,
        labels: Mapping[str, object] | None = None,
        timeout: Duration | None = None,
    ) -> Any:
        """Starts a run and returns its result: `start`, then `Run.result`.

        Example:
            print(await client.call(greet, "Ada", timeout="1m"))  # Hello, Ada
        """
        if timeout is not None:
            span_ms("timeout", timeout)
        run = await self.start(
            function, value, key=key, delay=delay, priority=priority, labels=labels
        )
        return await run.result(timeout)

    async def emit(self, name: str, data: object = None, *, key: str | None = None) -> Emitted:
        """Stores an event. It starts the functions with `on=`, ends waits, and cancels runs.

        data: anything that can be an input, up to 512 KiB as JSON.
        key: for 24 hours, the same name and key are the same event, whatever the data.

        Raises ValidationError.

        Example:
            emitted = await client.emit("order.placed", {"id": 7}, key="order-7")
            print(emitted.id, emitted.runs)
        """
        gateway = self.runs._gateway
        return await gateway.events.emit(new_event(name, data, gateway.now_ms(), key))

    def subscribe(self, pattern: str, *, replay: int = 0, after: int | None = None) -> Subscription:
        """The events that fit a pattern, in their order, from the start of the block on.

        pattern: a name in which `*` stands for one segment between dots, and a last `>` for the
            rest. The prefixes `entity:`, `topic:` and `system.` choose other topics than events.
        replay: begins with so many of the last events that fit, up to 100,000.
        after: begins behind the event with this `sequence`; 0 is before the oldest.

        Raises ValidationError.

        Example:
            async with client.subscribe("order.*") as orders:
                await client.emit("order.placed", {"id": 7})
                async for event in orders:
                    print(event.name)  # order.placed
                    break
        """
        return Subscription(self.runs._gateway, pattern, replay, after)

    def new_worker(
        self,
        app: App,
        *,
        concurrency: int = 10,
        labels: Mapping[str, object] | None = None,
        worker_id: str | None = None,
    ) -> FunctionWorker:
        """A worker that serves the functions of an app.

        concurrency: how many runs it works on at once, 1 to 10,000. Sleeping runs do not count.
        labels: what it offers to runs that ask for labels.
        worker_id: its name in listings; by default the host's with a random end.

        Raises ValidationError.

        Example:
            worker = client.new_worker(app, concurrency=100)
            await worker.close()  # instead of: await worker.run()
        """
        return FunctionWorker(
            self.runs._gateway, app, concurrency=concurrency, labels=labels, worker_id=worker_id
        )

    def new_endpoint(
        self, app: App, *, url: str, signing_key: str | None = None, unsigned: bool = False
    ) -> FunctionEndpoint:
        """An ASGI application that serves the functions of an app in place of a worker.

        url: where the nodes reach it.
        signing_key: the value of the namespace's secret IRONFLOW_SIGNING_KEY, which signs calls.
        unsigned: serves calls without a signature, in place of `signing_key`.

        Raises ValidationError.

        Example:
            endpoint = client.new_endpoint(app, url="https://shop.example/flo", signing_key="key")
            # uvicorn shop:endpoint
        """
        return FunctionEndpoint(cast("FloClient", self), app, url, signing_key, unsigned)

"""Writes that leave together with a commit or a report, and are then carried out exactly once."""

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any, NamedTuple, Unpack, cast

from flo._validation import queue_items as _queue_items
from flo._validation import stream_arguments as _stream_forms
from flo._validation.keywords import merged
from flo._validation.kv_arguments import incr_options, incr_with, put_with
from flo._validation.names import encode_key, encode_namespace
from flo._validation.payloads import payload_of
from flo.argument_types import Duration, Payload
from flo.exceptions import ValidationError, ValueTooLargeError
from flo.functions._store.event_records import Event
from flo.functions._store.gateway import (
    UNSET_PRIORITY,
    Gateway,
    Target,
    is_strict,
    listening,
    verify_input,
)
from flo.functions._store.values import text_of
from flo.functions.app import Function, In
from flo.keywords import EnqueueKeywords, IncrKeywords, PlainPutKeywords, StreamAppendKeywords
from flo.queue_types import EnqueueOptions, QueueItem
from flo.stream_types import StreamAppendOptions, StreamItem
from flo.types import KVIncrOptions, PutOptions
from flo.wire.errors import LocalProtocolError
from flo.wire.messages.core import KvDelete
from flo.wire.messages.engine_terms import TOPICS
from flo.wire.messages.queue import QueueEnqueue
from flo.wire.messages.run import Headers, Post, RunStart
from flo.wire.messages.run_ids import format_id
from flo.wire.messages.stream import StreamAppend
from flo.wire.run_terms import DATA_BYTES_MAX, ITEMS_MAX, REPORT_BYTES_MAX
from flo.wire.runs.run_ops import encode_post

ROOM_BYTES = REPORT_BYTES_MAX - (16 << 10)
"""What a report or commit holds beside its fixed fields."""
_POST_BYTES_MAX = DATA_BYTES_MAX + (64 << 10)
_FRAMING_BYTES = 16
_MARK_BYTES = 48


class UnsentMessage(NamedTuple):
    """A post before it leaves."""

    name: str
    post: Post
    size: int
    target: Target | None
    """A function that must be defined first."""
    receipt: str
    """What the program is told: the id of a new run."""
    event: Event | None = None
    """What the post appends, until the runs that it starts are known."""
    given: tuple[object, ...] = ()
    """The arguments that a replay compares."""
    verify: Callable[[], None] | None = None
    """Raises ValidationError if its value would arrive changed."""
    inherits_priority: bool = False
    """It starts a run for which the program has given no priority."""

    @property
    def is_of_outbox(self) -> bool:
        """Whether it is a write of `Outbox` or a message to a run, and not an event."""
        is_named = self.name.startswith(("kv.", "queue.", "stream.", "send "))
        return is_named or isinstance(self.post, RunStart)

    def of(self, *given: object) -> "UnsentMessage":
        return self._replace(given=given)

    def may_listen(self, gateway: Gateway) -> bool:
        return isinstance(self.post, RunStart) and gateway.may_listen(self.target)

    def post_after(self, gateway: Gateway, end: bytes) -> Post:
        """The post, when the events end at this position."""
        is_marked = bool(end) and self.may_listen(gateway)
        return listening(cast(RunStart, self.post), end) if is_marked else self.post

    async def prepare(self, gateway: Gateway) -> None:
        if self.target is not None:
            await gateway.ensure(self.target, cast(RunStart, self.post))
        elif isinstance(self.post, StreamAppend) and self.post.stream == TOPICS:
            await gateway.events.keep_topics()


def unsent_of(
    name: str,
    post: Post,
    target: Target | None = None,
    receipt: str = "",
    *,
    inherits: bool = False,
) -> UnsentMessage:
    try:
        size = len(encode_post(post)[1]) + _FRAMING_BYTES
        size += _MARK_BYTES if isinstance(post, RunStart) else 0
    except LocalProtocolError as error:
        raise ValidationError(f"{name}: {error}") from None
    if size > _POST_BYTES_MAX and not isinstance(post, RunStart):
        raise ValueTooLargeError(
            f"{name} of {size} bytes: an outbox takes values of at most {DATA_BYTES_MAX}. Split it"
        )
    return UnsentMessage(name, post, size, target, receipt, inherits_priority=inherits)


class UnsentMessages:
    """The posts of one commit."""

    def __init__(
        self,
        gateway: Gateway,
        check_open: Callable[[], None],
        added: Callable[[], None] | None = None,
    ) -> None:
        self._gateway = gateway
        self._check_open = check_open
        self._added = added
        self._unsent_messages: list[UnsentMessage] = []
        self._size = 0
        self.outbox = Outbox(gateway, self._add)

    async def posts(self) -> tuple[Post, ...]:
        """Raises NotFoundError if one would start a function that is not defined."""
        gateway, unsent_messages = self._gateway, self._unsent_messages
        for unsent in unsent_messages:
            await unsent.prepare(gateway)
        needs_end = any(unsent.may_listen(gateway) for unsent in unsent_messages)
        end = await gateway.events.end() if needs_end else b""
        return tuple(unsent.post_after(gateway, end) for unsent in unsent_messages)

    def _add(self, unsent: UnsentMessage) -> str:
        self._check_open()
        if unsent.verify is not None and is_strict(unsent.target):
            unsent.verify()
        count, size = len(self._unsent_messages) + 1, self._size + unsent.size
        if count > ITEMS_MAX or size > ROOM_BYTES:
            raise ValidationError(
                f"the outbox would have {count} writes and {size} bytes: at most {ITEMS_MAX} "
                f"writes and {ROOM_BYTES} bytes are allowed. Use several transactions"
            )
        self._unsent_messages.append(unsent)
        self._size = size
        if self._added is not None:
            self._added()
        return unsent.receipt


class _OutboxWriterBase:
    def __init__(self, gateway: Gateway, add: Callable[[UnsentMessage], str]) -> None:
        self._gateway = gateway
        self._add = add

    def _place(self, name: str | bytes, what: str, namespace: str | None) -> tuple[bytes, bytes]:
        encoded = self._gateway.namespace if namespace is None else encode_namespace(namespace)
        return encoded, encode_key(encoded, name, what)


class KVOutbox(_OutboxWriterBase):
    """Unconditional key-value writes of a transactional outbox, available as `outbox.kv`."""

    def put(
        self,
        key: str | bytes,
        value: Payload,
        options: PutOptions | None = None,
        **keywords: Unpack[PlainPutKeywords],
    ) -> None:
        """Stores a value when the outbox is committed.

        Args:
            key: The key, in any partition.
            value: Bytes, text (stored as UTF-8), or any other value (stored as JSON).
            options: The keywords as an object.
            **keywords: `ttl` and `namespace`.

        Raises:
            ValidationError: `condition` or `cas_version` is set.
        """
        options = merged(options, PutOptions, keywords)
        place = self._place(key, "key", options.namespace)
        post = put_with(*place, payload_of(value, "value"), options)
        if post.if_absent or post.if_present or post.cas is not None:
            raise ValidationError(
                "a put in an outbox returns no result, so it cannot have a condition"
            )
        self._add(unsent_of(f"kv.put {text_of(post.key)}", post).of(value))

    def delete(self, key: str | bytes, *, namespace: str | None = None) -> None:
        """Deletes a key when the outbox is committed.

        Args:
            key: The key, in any partition.
            namespace: Overrides the client's namespace.
        """
        post = KvDelete(*self._place(key, "key", namespace))
        self._add(unsent_of(f"kv.delete {text_of(post.key)}", post))

    def incr(
        self,
        key: str | bytes,
        options: int | KVIncrOptions | None = None,
        **keywords: Unpack[IncrKeywords],
    ) -> None:
        """Adds to a counter when the outbox is committed. Any other value is left unchanged.

        Args:
            key: The key, in any partition.
            options: The amount to add, or the keywords as an object.
            **keywords: `delta` (default 1), `ttl` (only for a new counter) and `namespace`.
        """
        options = incr_options(options, keywords)
        post = incr_with(*self._place(key, "key", options.namespace), options)
        self._add(unsent_of(f"kv.incr {text_of(post.key)}", post).of(options.delta))


class QueueOutbox(_OutboxWriterBase):
    """Queue writes of a transactional outbox, available as `outbox.queue`."""

    def enqueue(
        self,
        queue: str,
        payload: Payload,
        options: EnqueueOptions | None = None,
        **keywords: Unpack[EnqueueKeywords],
    ) -> None:
        """Adds a message to a queue when the outbox is committed.

        Args:
            queue: The queue's name.
            payload: Bytes, text (stored as UTF-8), or any other value (stored as JSON).
            options: The keywords as an object.
            **keywords: `priority`, `delay`, `dedup_key` and `namespace`.
        """
        options = merged(options, EnqueueOptions, keywords)
        item = QueueItem(payload, options.priority, options.delay_ms, options.dedup_key)
        namespace, name = self._place(queue, "queue", options.namespace)
        post = QueueEnqueue(namespace, name, *_queue_items.item_of(item))
        self._add(unsent_of(f"queue.enqueue {queue}", post).of(payload))


class StreamOutbox(_OutboxWriterBase):
    """Stream writes of a transactional outbox, available as `outbox.stream`."""

    def append(
        self,
        stream: str,
        payload: Payload,
        options: StreamAppendOptions | None = None,
        **keywords: Unpack[StreamAppendKeywords],
    ) -> None:
        """Appends a record to a stream when the outbox is committed.

        Args:
            stream: The stream's name.
            payload: Bytes, text (stored as UTF-8), or any other value (stored as JSON).
            options: The keywords as an object.
            **keywords: `headers`, `partition`, `partition_key`, `dedup_key` and `namespace`.
        """
        options = merged(options, StreamAppendOptions, keywords)
        if options.expected_last_id is not None:
            raise ValidationError(
                "an append in an outbox returns no result, so it cannot have expected_last_id: "
                "use client.stream.append"
            )
        item = StreamItem(payload, options.headers, None, options.dedup_key)
        (post,) = _stream_forms.appends_of(
            *self._place(stream, "stream", options.namespace),
            [_stream_forms.item_of(item, options.partition_key)],
            _stream_forms.partition_of(options.partition),
        )
        self._add(unsent_of(f"stream.append {stream}", post).of(payload))


class Outbox(_OutboxWriterBase):
    """A transactional outbox for writes to any partition: `txn.outbox` or `ctx.outbox`.

    Its methods buffer writes, and are not awaited. The writes are committed with the transaction,
    with a handler's acknowledgement, or when the run next saves its progress, and then execute
    exactly once.

    Example:
        async with client.kv.transaction("{order:7}") as txn:
            await txn.put("{order:7}state", b"paid")
            txn.outbox.queue.enqueue("receipts", {"order": 7})
    """

    def __init__(
        self, gateway: Gateway, add: Callable[[UnsentMessage], str], parent: Headers = ()
    ) -> None:
        super().__init__(gateway, add)
        self._parent = parent
        self.kv = KVOutbox(gateway, add)
        self.queue = QueueOutbox(gateway, add)
        self.stream = StreamOutbox(gateway, add)

    def start(
        self,
        function: Function[In, Any] | str,
        value: In | None = None,
        *,
        key: str | None = None,
        delay: Duration = 0,
        priority: int = UNSET_PRIORITY,
        labels: Mapping[str, object] | None = None,
        tags: Iterable[str] | None = None,
    ) -> str:
        """Starts a run when the outbox is committed.

        Args:
            function: The function, or its name.
            value: The new run's input.
            key: An idempotency key. While this function's run with that key is retained, it is
                reused.
            delay: Seconds before the new run may execute (default 0).
            priority: 0 to 255; higher runs first. Default: 10, or the calling run's with
                `inherit_priority`.
            labels: Only a worker with all of these labels receives the new run.
            tags: Up to 16 strings by which `runs.list` finds the new run. Default: the calling
                run's.

        Returns:
            The new run's id.

        Example:
            @App(edition=2).function
            async def ship(order: int) -> None: ...

            async with client.kv.transaction("{order:7}") as txn:
                run_id = txn.outbox.start(ship, 7)
        """
        post = self._gateway.new_start(
            function,
            value,
            key=key,
            delay=delay,
            priority=priority,
            labels=labels,
            tags=tags,
            parent=self._parent,
        )
        name = f"start {post.function.decode()}"
        inherits = priority is UNSET_PRIORITY
        unsent = unsent_of(name, post, function, format_id(post.run), inherits=inherits)
        verify = partial(verify_input, function, value, post.input)
        return self._add(unsent.of(value, key)._replace(verify=verify))

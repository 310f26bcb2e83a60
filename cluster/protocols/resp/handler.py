"""RESP2 and RESP3. A client's commands take effect in their order, so one request is in progress at
a time; it carries all the commands that follow each other for one partition."""

from __future__ import annotations

from collections import deque
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Final, cast

from cluster.gate.counts import NOT_TIMED, RESP
from cluster.gate.refusals import CLIENT_LEFT, UNREAD_FULL, malformed
from cluster.primitives.redis.replies import CommandError, error
from cluster.primitives.redis.table import PUBLIC
from cluster.protocols.connection import ClientIdentity, text_of
from cluster.protocols.handler import DirectReply, ReceivedRequest, SerialHandler
from cluster.protocols.resp import blocking, in_flight, pubsub, transactions
from cluster.protocols.resp.channels import barred_channels
from cluster.protocols.resp.client import Client
from cluster.protocols.resp.errors import NO_AUTH, refused
from cluster.protocols.resp.in_flight import PendingRequest
from cluster.protocols.resp.multi_partition import PAGED, SPLIT, WHOLE
from cluster.protocols.resp.partial_replies import PartialReplies
from cluster.protocols.resp.permissions import refusal_of
from cluster.protocols.resp.reader import InvalidRequest, RespParser, bytes_in
from cluster.protocols.resp.steps import PROTOCOL_LIMITS, NodeLocalCommand, RefusedError
from cluster.protocols.resp.table import find, why_not
from cluster.state.packing import pack, unpack
from cluster.util.byte_budget import LARGE_BYTES
from flo.wire.messages.access import WRITE
from flo.wire.messages.redis import SCRIPTED, RedisBlockingPop, RedisRead, RedisReplies, RedisWrite
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from cluster.gate.request import ClientRequest
    from cluster.primitives.redis.command import Command, Words
    from cluster.protocols.handler import HandlerConnection
    from cluster.protocols.resp.client import RespServerState
    from cluster.protocols.resp.steps import Outcome, Serve, Steps
    from cluster.protocols.runner import RequestRunner

BATCH_COMMANDS_MAX: Final = 512
BATCH_BYTES_MAX: Final = 256 << 10
"""Of one request, unless it has a single command."""
_REPLIED_BYTES_MAX: Final = 16 << 10
"""After so many bytes of the node's own replies, other connections have their turn."""
KEYLESS_COMMANDS_MAX: Final = 256
KEYLESS_BYTES_MAX: Final = 16 << 10
"""Commands in a row, and bytes of an incomplete one, after which a client that lacks a key is
disconnected. So the node holds little of its requests and of its unread replies."""

NO_COMMAND: Final = "unknown"
"""The operation in metrics for what is not in the table."""
_ERROR: Final = 45
"""A minus, the first byte of an error."""
_WRONG: Final = malformed("the Redis command is invalid, or does not fit the type of its keys")
_KEPT_WORDS: Final = 4
_AT_NODE: Final = -1
_IN_STEPS: Final[dict[str, Serve]] = {**PAGED, "watch": transactions.watch}
_OF_PARTITIONS: Final = {
    name: row for name, row in PUBLIC.items() if find((name,)) is row and row.name not in _IN_STEPS
}
"""The commands that a numbered database's partition runs as they are."""
_new_tuple: Final = tuple.__new__


class RespHandler(SerialHandler):
    def __init__(
        self, server: RespServerState, runner: RequestRunner, link: HandlerConnection
    ) -> None:
        self.runner = runner
        self.awaited = 0
        self.minds_input = server.confirmer is not None
        self._client = Client(server, runner, link)
        self._queue: deque[Words | InvalidRequest] = deque()
        limits = server.config.limits
        self._reader = RespParser(self._queue, limits.value_bytes_max, limits.redis_value_bytes_max)
        self._reader.words_max = server.words_max
        self._burst = self._client.burst
        self._batch: list[Words] = []
        self._packed = b""
        """A large command in progress, of which `_batch` keeps only the first words."""
        self._counts = runner.admission.counts
        self._tallies = server.tallies
        self._names: list[str] = []
        self._began = 0.0
        """The commands in progress, and since when."""
        self._batch_max = BATCH_COMMANDS_MAX
        self._writes = False
        self._has_scripts = False
        """Of the request in progress."""
        self._steps: Steps[bytes] | None = None
        self._asks: list[ClientRequest] = []
        """The requests of its next step."""
        self._only_ask: ClientRequest | None = None
        """That of its latest step, if it had just one. It comes again if it was put off."""
        self._outcomes = PartialReplies(runner.admission.gathered)
        self._is_dropped = False
        self._keyless = 0
        """Commands since the client last had permissions."""

    @property
    def buffered_bytes(self) -> int:
        open_one = self._client.transaction
        if open_one is None:
            return self._reader.buffered_bytes
        return self._reader.buffered_bytes + transactions.memory_of(open_one)

    @property
    def has_backlog(self) -> bool:
        if self._client.on_wake is not None or self._asks:
            return True
        return not self._is_dropped and (len(self._queue) > 0 or self._client.is_leaving)

    def receive(self, data: bytes) -> list[ReceivedRequest | DirectReply]:
        client, reader, queue = self._client, self._reader, self._queue
        if data:
            client.heard_at = client.server.clock.monotonic()
            if not reader.is_large and client.is_large:
                reader.enlarge()
            reader.feed(data)
            last = queue[-1] if queue and not reader.buffered_bytes else ()
            self._burst.add(len(data), () if isinstance(last, InvalidRequest) else last)
        items: list[ReceivedRequest | DirectReply] = []
        replied = b""
        while not self.awaited and self.has_backlog and len(replied) < _REPLIED_BYTES_MAX:
            if self._asks:
                replied += self._send_step(items)
            elif client.is_leaving:
                return [DirectReply(replied, close="")]
            else:
                replied += self._take_next(items)
                if client.subscribed_bytes and not client.is_leaving:
                    break  # The next command may cause messages, which must follow this reply.
        is_long = reader.buffered_bytes > KEYLESS_BYTES_MAX
        if is_long and not client.caller.has_rights and not self.has_backlog:
            return [DirectReply(replied + error(NO_AUTH), close="")]
        if replied:
            items.insert(0, DirectReply(replied))
        return items

    def refuse(self, refusal: Refusal) -> bytes:
        return refused(refusal, may_repeat=True)

    def introduce(self) -> ClientIdentity:
        library = b" ".join(self._client.library.values()).strip()
        return ClientIdentity("resp", text_of(library), text_of(self._client.name))

    def begin_anew(self) -> None:
        if not self._reader.buffered_bytes:
            self._burst.begin()

    def note_close(self, *, is_lost: bool, has_more: bool) -> None:
        in_flight.note_close(self._client, is_lost=is_lost, has_more=has_more)
        if is_lost and self._client.unconfirmed is not None:
            self._client.unconfirmed.lose()

    def note_input(self, nbytes: int) -> None:
        if self._client.unconfirmed is not None:
            self._client.unconfirmed.note_input(nbytes)

    def drop(self) -> None:
        self._is_dropped = self._client.is_leaving = True
        self._queue.clear()
        self._outcomes.release()  # Some of the requests may never run.
        self._client.server.subscriptions.remove_all(self._client)
        self._client.server.clients.pop(self._client.id, None)

    def _say(self, name: str, reply: bytes, refusal: Refusal | None = None) -> bytes:
        tally = self._tallies.get(name)
        if tally is None:
            tally = self._tallies[name] = self._counts.tally(RESP, name, is_work=name != "ping")
        if reply and reply[0] == _ERROR:
            tally.count(refusal or _WRONG, self._began)
        elif self._began == NOT_TIMED:
            tally.count(reply, NOT_TIMED)
        else:
            # As in `Tally.count`: one call less for each command.
            tally.prompt += 1
            if tally.prompt >= tally.next_timed:
                tally.time(self._began)
        client = self._client
        client.server.commands += 1
        if client.skips:
            client.skips -= 1
        elif not client.is_silent:
            return reply
        return reply if name in pubsub.SUBSCRIBING and reply[0] != _ERROR else b""

    def _take_next(self, items: list[ReceivedRequest | DirectReply]) -> bytes:
        """Begins the next command; returns its reply if that is there at once."""
        client, item = self._client, self._queue.popleft()
        self._began = monotonic()
        space = client.space
        is_usual = space.is_tagged and client.transaction is None and not client.subscribed_bytes
        if is_usual and client.caller.grant.is_unlimited and not isinstance(item, InvalidRequest):
            # Of the checks below, only that of the words can fail.
            row = _OF_PARTITIONS.get(item[0])
            if row is not None and row.mistake_in(item, space.namespace, True) is None:
                self._keyless = 0
                if row.blocks is not None:
                    return self._serve(row, item)
                return self._send_batch(items, row, item, space.partition)
        return self._check_and_take(items, item)

    def _check_and_take(
        self, items: list[ReceivedRequest | DirectReply], item: Words | InvalidRequest
    ) -> bytes:
        client = self._client
        self._keyless = 0 if client.caller.has_rights else self._keyless + 1
        if self._keyless > KEYLESS_COMMANDS_MAX:
            client.is_leaving = True
            return self._say(NO_COMMAND, error(NO_AUTH))
        if type(item) is InvalidRequest:
            client.is_leaving = item.is_fatal
            return self._say(NO_COMMAND, transactions.refuse(client, item.text))
        words = cast("Words", item)
        row = find(words)
        if row is None:
            text = why_not(words) if client.caller.has_rights else NO_AUTH
            return self._say(NO_COMMAND, transactions.refuse(client, text))
        refusal = refusal_of(client, row, words)
        if refusal is not None:
            transactions.spoil(client, is_watch=row.name == "watch" and not self._keyless)
            return self._say(row.name, self._burst.refuse(refusal), refusal)
        mistake = row.mistake_in(words, client.space.namespace, client.space.is_tagged)
        if mistake is not None:
            return self._say(row.name, transactions.refuse(client, mistake, row))
        mistake = pubsub.mistake_of_subscriber(client, row) if client.subscribed_bytes else None
        if mistake is not None:
            ending = row if row.name == "exec" else None
            return self._say(row.name, transactions.refuse(client, mistake, ending))
        if client.is_queueing and row.name not in transactions.NEVER_QUEUED:
            return self._say(row.name, transactions.queue(client, row, words))
        home = self._home_of(row, words)
        if home != _AT_NODE:
            return self._send_batch(items, row, words, home)
        return self._serve(row, words)

    def _serve(self, row: Command, words: Words) -> bytes:
        client = self._client
        if row.name in pubsub.PUBLISHING and pubsub.is_publication(words):
            return self._publish(words)
        served: bytes | Steps[bytes]
        try:
            if row.blocks is not None:
                served = blocking.serve(row, client, words)
            else:
                served = self._server_of(row, words)(client, words)
        except CommandError as failure:
            served = error(str(failure))
        except RefusedError as denial:
            cause = cast(Refusal, denial.args[0])
            return self._say(row.name, self._burst.refuse(cause), cause)
        if isinstance(served, bytes):
            return self._say(row.name, served)
        self._steps, self._names, self._batch = served, [row.name], [words]
        return self._step(None)

    def _publish(self, words: Words) -> bytes:
        """The publications that follow each other share a round trip between the nodes."""
        client, queue, batch, nbytes = self._client, self._queue, [words], bytes_in(words)
        is_alone = client.skips or client.subscribed_bytes or self._burst.standing_refusal()
        most = 1 if is_alone else BATCH_COMMANDS_MAX
        while queue and len(batch) < most and type(queue[0]) is not InvalidRequest:
            following = cast("Words", queue[0])
            nbytes += bytes_in(following)
            if nbytes > BATCH_BYTES_MAX or not pubsub.is_publication(following):
                break
            batch.append(following)
            queue.popleft()
        self._steps = pubsub.publish(client, batch)
        self._names = [each[0].lower().decode() for each in batch]
        return self._step(None)

    def _home_of(self, row: Command, words: Words) -> int:
        """The partition that runs the whole command."""
        space = self._client.space
        if row.run is None or row.blocks is not None or row.name in _IN_STEPS:
            return _AT_NODE
        if space.is_tagged:
            return space.partition
        try:
            return _AT_NODE if row.name in WHOLE else space.common_home(row.keys_in(words))
        except CommandError:
            return _AT_NODE

    def _server_of(self, row: Command, words: Words) -> Serve:
        if isinstance(row, NodeLocalCommand):
            return row.serve
        serve = _IN_STEPS.get(row.name) or WHOLE.get(row.name) or SPLIT.get(row.name)
        if serve is None:
            self._client.space.common_home(row.keys_in(words))
            raise AssertionError("the keys of this command are in several partitions")
        return serve

    # --- commands for one partition ---

    def _send_batch(
        self, items: list[ReceivedRequest | DirectReply], row: Command, words: Words, home: int
    ) -> bytes:
        self._batch, self._names, self._writes = [words], [row.name], row.is_write
        self._has_scripts = row.is_script
        if self._queue:
            self._extend_batch(home)
        self.awaited = 1
        refusal = self._burst.standing_refusal()
        if refusal is not None:
            return self._end_batch(refusal)
        client, packed = self._client, pack(self._batch)
        if len(packed) > LARGE_BYTES:
            self._packed, self._batch = packed, [words[:_KEPT_WORDS]]
        namespace, flags = client.space.namespace, client.flags
        if self._has_scripts:
            flags |= SCRIPTED | (barred_channels(client) if self._writes else 0)
        body: RedisRead | RedisWrite
        if self._writes:
            body = _new_tuple(RedisWrite, (namespace, home, flags, packed, ()))
        else:
            body = _new_tuple(RedisRead, (namespace, home, flags, packed))
        received = PendingRequest(
            body, None, PROTOCOL_LIMITS, self._end_batch
        )  # Keywords would take a dictionary.
        received.minds_room = True
        received.attach(client, self._batch)
        items.append(received)
        return b""

    def _extend_batch(self, home: int) -> None:
        queue, batch, space = self._queue, self._batch, self._client.space
        nbytes = bytes_in(batch[0])
        may_write = self._client.caller.grant.allows(WRITE, space.namespace)
        while queue and len(batch) < self._batch_max and type(queue[0]) is not InvalidRequest:
            words = cast("Words", queue[0])
            row = find(words)
            nbytes += bytes_in(words)
            if row is None or nbytes > BATCH_BYTES_MAX or self._home_of(row, words) != home:
                return
            if row.mistake_in(words, space.namespace, space.is_tagged) is not None:
                return
            if row.is_write and not may_write:
                return
            self._writes = self._writes or row.is_write
            self._has_scripts = self._has_scripts or row.is_script
            batch.append(words)
            self._names.append(row.name)
            queue.popleft()

    def _end_batch(self, answer: object) -> bytes:
        batch, packed, self._batch, self._packed = self._batch, self._packed, [], b""
        outcome = self._accept(answer)
        if isinstance(outcome, Refusal):
            reply = self._burst.refuse(outcome)
            return b"".join([self._say(name, reply, outcome) for name in self._names])
        replies = outcome.replies
        if self._has_scripts:
            replies = pubsub.publish_from(self._client, replies)
        if len(replies) < len(batch):
            if packed:
                batch = list(cast("tuple[Words]", unpack(packed)))
            self._queue.extendleft(reversed(batch[len(replies) :]))
            # What a partition puts off has taken room in its log nevertheless.
            self._batch_max = max(1, len(replies))
        elif self._batch_max < BATCH_COMMANDS_MAX:
            self._batch_max = min(BATCH_COMMANDS_MAX, 2 * self._batch_max)
        if len(replies) == 1:
            return self._say(self._names[0], replies[0])
        return b"".join([self._say(self._names[at], reply) for at, reply in enumerate(replies)])

    def _accept(self, answer: object) -> Outcome:
        self.awaited -= 1
        if not self.awaited:
            self._client.requests.clear()
        if type(answer) is not RedisReplies:
            return cast(Refusal, answer)
        if self._writes:
            self._burst.has_written = self._burst.has_written or len(answer.replies) > 0
        elif not self._client.link.has_capacity(bytes_in(answer.replies)):
            return UNREAD_FULL
        return answer

    # --- commands in steps ---

    def _send_step(self, items: list[ReceivedRequest | DirectReply]) -> bytes:
        asks, self._asks = self._asks, []
        client, kind, refusal = self._client, type(asks[0].body), self._burst.standing_refusal()
        if client.has_given_up and (kind is not RedisWrite or asks[0] is self._only_ask):
            refusal = CLIENT_LEFT
        if refusal is not None:
            return self._step([refusal for _ in asks])
        self._only_ask = asks[0] if len(asks) == 1 else None
        self.awaited, self._writes = len(asks), kind is RedisBlockingPop or kind is RedisWrite
        if client.is_blocked:
            self._began = NOT_TIMED
        for place, client_request in enumerate(asks):
            encode = self._end_step if len(asks) == 1 else partial(self._end_part, place)
            if client.is_blocked:
                items.append(
                    ReceivedRequest(
                        client_request.body,
                        client_request.context,
                        PROTOCOL_LIMITS,
                        encode,
                        minds_room=True,
                    )
                )
            else:
                request = PendingRequest(
                    client_request.body,
                    client_request.context,
                    PROTOCOL_LIMITS,
                    encode,
                    minds_room=True,
                )
                request.attach(client, self._batch)
                items.append(request)
        return b""

    def _end_step(self, answer: object) -> bytes:
        return self._step([self._accept(answer)])

    def _end_part(self, place: int, answer: object) -> bytes:
        is_counted = not self._writes and not self._is_dropped
        self._outcomes.add(place, self._accept(answer), is_counted=is_counted)
        return b"" if self.awaited else self._step(self._outcomes.take())

    def _wake(self) -> None:
        self.awaited = 0
        self._client.link.send(self._step([]), needs_room=False)

    def _step(self, outcomes: list[Outcome] | None) -> bytes:
        """Goes on to the next step, or returns the reply."""
        steps = self._steps
        assert steps is not None, (
            "cannot resume a Redis command: none is in progress on this connection"
        )
        cause: Refusal | None = None
        try:
            # Compiled, `next` would drop the value of the end.
            self._asks = steps.__next__() if outcomes is None else steps.send(outcomes)
            if not self._asks:
                self._client.on_wake, self.awaited = self._wake, 1
            return b""
        except StopIteration as end:
            reply: bytes = end.value
        except CommandError as failure:
            reply = error(str(failure))
        except RefusedError as refusal:
            cause = cast(Refusal, refusal.args[0])
            reply = self._burst.refuse(cause)
        self._steps, self._only_ask, self._batch = None, None, []
        for at in range(1, len(self._names)):
            self._say(self._names[at], b"")  # `reply` has theirs too.
        return self._say(self._names[0], reply, cause)

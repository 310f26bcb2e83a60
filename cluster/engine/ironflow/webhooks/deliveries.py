"""The log of deliveries.

Rejected posts have a stream of their own, so that strangers cannot displace the others. A record
is a line with the delivery's id, the source's key and the status, and then the other fields of the
message `WebhookDelivery` as JSON. Ids sort by time.
"""

import json
import logging
import re
from collections import Counter
from collections.abc import Collection
from contextlib import suppress
from secrets import token_hex
from time import monotonic, time_ns

from cluster.engine.ironflow.calls import ApiContext, Message
from cluster.engine.ironflow.values import dump
from cluster.engine.ironflow.webhooks.sources import WEBHOOKS, WebhookSource
from flo.exceptions import ConflictError, FloError
from flo.functions._sourcing.log import START, EventLogReader
from flo.functions._sourcing.webhook_events import ACCEPTED, DEDUPLICATED
from flo.functions._sourcing.webhook_posts import WebhookRequest
from flo.functions._sourcing.webhook_signatures import SignatureScheme
from flo.functions._store.gateway import Gateway
from flo.wire.messages.stream import Retention, StreamAppend, StreamCreate, StreamItem

REJECTED, FAILED = "rejected", "failed"
STATUSES = ACCEPTED, DEDUPLICATED, REJECTED, FAILED
BODY_BYTES_MAX = 8 << 10
REJECTIONS_MAX = 50
"""That an engine logs of one source within `_WINDOW_S`; as many again that lack the token."""
HIDDEN = "[hidden]"

_KEEP_S = 7 * 86_400
_OF_REJECTED = WEBHOOKS + b".rejected"
_LIMITS = {
    WEBHOOKS: Retention(10_000, _KEEP_S, 16 << 20),
    _OF_REJECTED: Retention(1000, _KEEP_S, 2 << 20),
}
_WINDOW_S = 10
_HEADERS_MAX = 50
_TEXT_MAX = 255
_HARMLESS = ("content-type", "content-length", "content-encoding", "user-agent")
_head_of = re.compile(rb"(whd_[0-9a-f]{24}) ([0-9a-f]{32}) ([a-z]+)\n").match

_logger = logging.getLogger("flo.engine")


class DeliveryRecorder:
    """A part of the site."""

    def __init__(self, _site: ApiContext) -> None:
        self._until = 0.0
        self._rejections: Counter[tuple[str, bool]] = Counter()
        self._limited: set[tuple[bytes, bytes]] = set()

    async def record(
        self, gateway: Gateway, source: WebhookSource, status: str, fields: Message
    ) -> None:
        """An outage costs the record, and not the post: the provider would repeat a stored one."""
        if monotonic() > self._until:
            self._until = monotonic() + _WINDOW_S
            self._rejections.clear()
            self._limited.clear()
        stream = _OF_REJECTED if status == REJECTED else WEBHOOKS
        if status == REJECTED:
            kind = source.key, "request_body" in fields
            self._rejections[kind] += 1
            if self._rejections[kind] > REJECTIONS_MAX:
                return
        head = f"whd_{time_ns():016x}{token_hex(4)} {source.key} {status}\n"
        item = StreamItem(head.encode() + dump({**fields, "created_at": gateway.now_ms()}))
        namespace, slot = gateway.namespace, gateway.home(stream)
        try:
            # Now and then, since an append makes a deleted stream anew, without limits.
            if (namespace, stream) not in self._limited:
                with suppress(ConflictError):
                    await gateway.write(StreamCreate(namespace, stream, 1, _LIMITS[stream]), slot)
                self._limited.add((namespace, stream))
            await gateway.write(StreamAppend(namespace, stream, (item,)), slot)
        except FloError as error:
            _logger.warning(
                "cannot record a delivery to the webhook source %s: %s",
                source.id_in(gateway),
                error,
            )


def shown(post: WebhookRequest, scheme: SignatureScheme) -> Message:
    """What the log keeps of a post. Any header may hold a credential, so few keep their values."""
    paths = [each.lower() for each in (scheme.event_name_path, scheme.dedup_id_path)]
    named = [each.removeprefix("header:") for each in paths] + [scheme.timestamp_header.lower()]
    kept = {*_HARMLESS, *named} - {scheme.signature_header.lower(), "authorization", "cookie"}
    headers = {
        name[:_TEXT_MAX]: value[:_TEXT_MAX] if name in kept else HIDDEN
        for name, value in list(post.headers.items())[:_HEADERS_MAX]
    }
    return {
        "external_id": scheme.id_of(post)[:_TEXT_MAX] or None,
        "request_headers": headers,
        "request_body": post.body[:BODY_BYTES_MAX].decode(errors="replace"),
    }


async def listing(
    gateway: Gateway, sources: Collection[WebhookSource], status: str, page: slice
) -> tuple[list[Message], int]:
    """A page of the deliveries to these sources, the newest first, and the number of all."""
    ids = {each.key.encode(): each.id_in(gateway) for each in sources}
    newest: list[bytes] = []
    total = 0
    for stream in _LIMITS:
        if not ids or (status and (status == REJECTED) != (stream == _OF_REJECTED)):
            continue
        log = EventLogReader(gateway, stream)
        end = (await log.info()).last
        async for record in log.between(START, end):
            head = _head_of(record.payload)
            if head and head[2] in ids and status in ("", head[3].decode()):
                total += 1
                newest.append(record.payload)
                if len(newest) > 2 * page.stop:
                    newest = sorted(newest, reverse=True)[: page.stop]
    found = []
    for payload in sorted(newest, reverse=True)[page]:
        line, _, rest = payload.partition(b"\n")
        delivery, key, its_status = line.split()
        known = {"id": delivery.decode(), "source_id": ids[key], "status": its_status.decode()}
        with suppress(ValueError, TypeError, RecursionError):  # Anybody may append to a stream.
            found.append({**json.loads(rest), **known})
    return found, total

"""The results of calls about topics, subscription groups and webhooks."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True, slots=True)
class Published:
    """A message that `client.publish` has stored."""

    id: str
    sequence: int
    """The position among the messages of all topics, as in `Event.sequence`."""
    existed: bool = False
    """Whether an earlier call with this key has stored it."""


@dataclass(frozen=True, slots=True)
class SubscriptionGroupInfo:
    """The settings and the backlog of a subscription group."""

    name: str
    id: str
    """The name of its consumer group on `stream`, for the calls of `client.stream`."""
    stream: str
    """The log that it reads: "@events" or "@topics"."""
    pattern: str
    filter: str
    attempts: int
    """Deliveries of an event until it becomes a dead letter; 0 is no limit."""
    ack_wait_ms: int
    max_pending: int
    """The limit of unacknowledged events for each member."""
    metadata: Mapping[str, Any]
    paused: bool
    members: int
    pending: int
    """Events that were delivered, and are not yet acknowledged."""
    lag: int
    """Records of the log that no member has read, including those that do not match."""
    dead: int
    """Dead letters."""


@dataclass(frozen=True, slots=True)
class WebhookReply:
    """The HTTP response for a webhook's provider, from `client.receive_webhook`."""

    status: int
    """200 if the event is stored, 401 for a wrong signature, or 400, 413 or 415 for a body that
    cannot become an event."""
    body: dict[str, Any]
    """To be sent as JSON. It has `error` after a refusal, and otherwise `event_id` and `status`,
    which is "accepted" or "deduplicated"."""

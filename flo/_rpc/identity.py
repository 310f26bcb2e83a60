"""Keeps a client with one cluster, although a node of another one may take over an address.

A client that knows its cluster's identity uses a connection only after the node has told the same.
Until then it uses connections while it asks, so that opening takes no further round trip.
"""

import asyncio
import logging
import re
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from itertools import count

from flo._rpc.auth import NotYetError, check_answer
from flo._rpc.endpoints import Endpoint
from flo._rpc.pool_node import PING
from flo._rpc.transport import Channel, Connector, LostCallback, Reply
from flo._util.tasks import TaskOwner
from flo.exceptions import ConnectionFailedError, ValidationError
from flo.retry import RetryPolicy
from flo.wire.messages.node import ClusterIdentity, ClusterIdentityRequest
from flo.wire.status import Reason, Refusal

VOTE_S = 0.5
"""How long a new client waits for addresses whose responses could change its choice."""
PROVISIONAL_S = 5.0
"""For so long, late responses can overturn a choice that most given addresses have not
confirmed."""
POLL_S = 1.5
"""How long all known addresses have to answer before a running client changes its cluster."""
_ASK_AGAIN = RetryPolicy(initial_backoff_ms=20, max_backoff_ms=5_000)
_POLL_AGAIN_S = 0.05

_logger = logging.getLogger("flo")


class OtherClusterError(OSError):
    """The node belongs to another cluster than the client expects."""


class ClusterPinningConnector:
    """Implements `Connector`: opens channels with another one, and refuses other clusters' nodes.

    `given` are the user's endpoints, and `known` returns all addresses that the client may dial.
    An `expected` identity never changes. `on_change` is called when the client changes its cluster.
    """

    def __init__(
        self,
        connector: Connector,
        given: Sequence[Endpoint],
        expected: str | None,
        tasks: TaskOwner,
        *,
        known: Callable[[], Iterable[Endpoint]],
        on_change: Callable[[], None],
    ) -> None:
        self._connector = connector
        self._given = given
        self._is_fixed = expected is not None
        self._tasks = tasks
        self._known = known
        self._on_change = on_change
        self._clock = asyncio.get_running_loop().time
        self.identity = expected or ""
        """Empty while the client knows none."""
        self.unconfirmed: dict[Endpoint, Channel] = {}
        """Channels to nodes that tell no identity. They are only for calls that name the node."""
        self._used: set[Channel] = set()
        self._told: dict[Channel, str | None] = {}
        """The responses on the used channels, as `_identity_in` returns them."""
        self._unheard = set(given)
        self._may_ask = False
        self._news = asyncio.Event()
        self._is_settled = False
        self._provisional_until_s = 0.0
        self._polling: asyncio.Task[None] | None = None
        self._warned: dict[Endpoint, str] = {}

    async def connect(self, endpoint: Endpoint, on_lost: LostCallback) -> Channel:
        try:
            channel = self.unconfirmed.get(endpoint)
            if channel is None:
                channel = await self._connector.connect(endpoint, partial(self._lost, on_lost))
            # While the client opens, its first channel carries only the request for the table.
            if self.identity or (self._used and not self._is_settled):
                await self._admit(channel)
            else:
                self._use(channel)
                if self._may_ask:
                    self._listen_on(channel)
        except OSError:
            self._heard(endpoint)
            raise
        return channel

    def begin_asking(self) -> None:
        """Call it when the request for the table is sent. That must come first, since a port that
        needs TLS answers only the first request, and the program has to see this response."""
        if not self._may_ask:
            self._may_ask = True
            for channel in self._used - self._told.keys():
                self._listen_on(channel)

    async def settle(self, within_s: float) -> bool:
        """Chooses the cluster of a client that opens; true if it has closed channels for that.

        Raises ConnectionFailedError for a tie.
        """
        is_unchosen = not self.identity
        with suppress(TimeoutError):
            async with asyncio.timeout(min(VOTE_S, within_s)):
                while is_unchosen and not self._is_decided():
                    self._news.clear()
                    await self._news.wait()
        self._is_settled = True
        leading = self._leading() if is_unchosen else []
        if len(leading) > 1:
            told = sorted(f"{each.endpoint} has {found}" for each, found in self._identified())
            raise ConnectionFailedError(
                "the addresses belong to different clusters, and none has a majority: "
                f"{', '.join(told)}. Pass only addresses of one cluster, or specify its identity "
                "with cluster_identity= (--cluster-identity)"
            )
        if not leading:
            return False
        closed = self._adopt(leading[0])
        for channel in [each for each in self._used if self._told.get(each, "") == ""]:
            channel.close("the node did not report its cluster identity")
            closed.append(channel)
        for channel in closed:
            await channel.wait_closed()
        return bool(closed)

    def close_unconfirmed(self, reason: str) -> None:
        for channel in list(self.unconfirmed.values()):
            channel.close(reason)

    # --- one channel ---

    async def _admit(self, channel: Channel) -> None:
        """Returns if the channel may be used. Raises OSError."""
        try:
            told = await _ask(channel)
            if self.identity and told not in (None, self.identity) and await self._reconsider():
                told = await _ask(channel)
        except BaseException:
            channel.close("the node did not report its cluster identity")
            raise
        if self.identity and told and told != self.identity:
            raise OtherClusterError(self._refuse(channel, told))
        if self.identity and (told == "" or (told is None and self._is_fixed)):
            self._keep_unconfirmed(channel)
            if told is None:
                raise OSError(
                    "the node's release does not report a cluster identity: upgrade it, or omit "
                    "cluster_identity"
                )
            raise NotYetError("the node does not know the identity of its cluster yet")
        self._use(channel)
        self._note(channel, told)
        if told == "":
            self._listen_on(channel)

    def _use(self, channel: Channel) -> None:
        if self.unconfirmed.get(channel.endpoint) is channel:
            del self.unconfirmed[channel.endpoint]
        self._used.add(channel)

    def _keep_unconfirmed(self, channel: Channel) -> None:
        if self.unconfirmed.setdefault(channel.endpoint, channel) is not channel:
            channel.close("the connection is no longer needed")

    def _listen_on(self, channel: Channel) -> None:
        if self._tasks.is_open:
            asked = channel.send(ClusterIdentityRequest(), PING)
            self._tasks.spawn(self._listen(channel, asked), f"flo identity {channel.endpoint}")

    async def _listen(self, channel: Channel, asked: "asyncio.Future[Reply]") -> None:
        """Asks a node that is in use, until it knows the identity or will never tell it."""
        for tries in count(1):
            try:
                told = _identity_in(await asked)
            except NotYetError:
                told = ""
            except OSError:
                # The calls on this channel report the same error.
                self._heard(channel.endpoint)
                return
            if channel in self._used:
                self._note(channel, told)
            if told != "":
                return
            await asyncio.sleep(_ASK_AGAIN.pause_s(tries))
            asked = channel.send(ClusterIdentityRequest(), PING)

    def _note(self, channel: Channel, told: str | None) -> None:
        self._told[channel] = told
        self._heard(channel.endpoint)
        if self.identity:
            if told and told != self.identity:
                self._refuse(channel, told)
        elif self._is_settled and len(leading := self._leading()) == 1:
            self._adopt(leading[0])

    def _refuse(self, channel: Channel, told: str) -> str:
        """Closes the channel to a node of another cluster, and returns the reason."""
        reason = f"it belongs to another cluster: its identity is {told}, not {self.identity}"
        if self._warned.get(channel.endpoint) != told:
            self._warned[channel.endpoint] = told
            _logger.warning("the node at %s is not used because %s", channel.endpoint, reason)
        channel.close(reason)
        return reason

    def _heard(self, endpoint: Endpoint) -> None:
        self._unheard.discard(endpoint)
        self._news.set()

    def _lost(self, on_lost: LostCallback, channel: Channel) -> None:
        if self.unconfirmed.get(channel.endpoint) is channel:
            del self.unconfirmed[channel.endpoint]
        self._used.discard(channel)
        self._told.pop(channel, None)
        self._news.set()
        on_lost(channel)

    # --- the first choice ---

    def _identified(self) -> list[tuple[Channel, str]]:
        return [(channel, told) for channel, told in self._told.items() if told]

    def _leading(self) -> list[str]:
        """The identities that most nodes tell; none if more nodes tell no identity."""
        votes = Counter(told for _, told in self._identified())
        most = max([len(self._used) - votes.total(), *votes.values()])
        return [identity for identity, number in votes.items() if number == most]

    def _is_decided(self) -> bool:
        """Whether missing answers cannot change the choice, and no node is about to learn it."""
        votes = Counter(told or "" for told in self._told.values())
        first, second, *_ = [*sorted(votes.values(), reverse=True), 0, 0]
        if self._unheard and first - second <= len(self._unheard):
            return False
        return "" not in self._told.values() or not self._leading()

    def _adopt(self, identity: str) -> list[Channel]:
        """Returns the channels that it has closed, as their nodes tell another identity."""
        self.identity = identity
        agreeing = {each.endpoint for each, told in self._identified() if told == identity}
        is_firm = self._are_most_given(agreeing)
        self._provisional_until_s = 0.0 if is_firm else self._clock() + PROVISIONAL_S
        others = [(each, told) for each, told in self._identified() if told != identity]
        for channel, told in others:
            self._refuse(channel, told)
        return [channel for channel, _ in others]

    def _are_most_given(self, endpoints: Iterable[Endpoint]) -> bool:
        return 2 * len(set(endpoints).intersection(self._given)) > len(self._given)

    # --- a cluster that replaces the former one ---

    async def _reconsider(self) -> bool:
        """Polls all addresses if the client's cluster may have been replaced; false if not."""
        is_firm = self._clock() >= self._provisional_until_s
        is_there = is_firm and self.identity in self._told.values()
        if self._is_fixed or is_there or not self._tasks.is_open:
            return False
        if self._polling is None or self._polling.done():
            self._polling = self._tasks.spawn(self._poll(is_firm=is_firm), "flo identity poll")
        await asyncio.wait((self._polling,))
        return True

    async def _poll(self, *, is_firm: bool) -> None:
        """Follows what most given addresses tell, unless a node of the client's cluster is left."""
        answers: dict[Endpoint, str | None] = {}
        with suppress(TimeoutError):
            async with asyncio.timeout(POLL_S), asyncio.TaskGroup() as group:
                for endpoint in self._known():
                    group.create_task(self._poll_node(endpoint, answers))
        former = self.identity
        if is_firm and former in (*answers.values(), *self._told.values()):
            return
        for told in {each for each in answers.values() if each is not None and each != former}:
            if self._are_most_given(at for at in answers if answers[at] == told):
                _logger.warning(
                    "most of the configured addresses belong to another cluster now: this client "
                    "switches from %s to %s. Pass cluster_identity= (--cluster-identity) to "
                    "prevent this",
                    *(former, told or "a cluster that has no identity yet"),
                )
                self._adopt(told)
                self._provisional_until_s = 0.0
                self._on_change()

    async def _poll_node(self, endpoint: Endpoint, answers: dict[Endpoint, str | None]) -> None:
        with suppress(OSError):
            channel = await self._connector.connect(endpoint, lambda _channel: None)
            try:
                while (told := await _ask(channel)) == "":
                    answers[endpoint] = told
                    await asyncio.sleep(_POLL_AGAIN_S)
                answers[endpoint] = told
            finally:
                channel.close("the cluster identity check has finished")


def checked_identity(identity: object) -> str | None:
    """The identity as nodes tell it. Raises ValidationError."""
    if identity is None:
        return None
    if not isinstance(identity, str) or not re.fullmatch(r"\s*[0-9a-fA-F]{32}\s*", identity):
        raise ValidationError(
            "a cluster identity must be a string of 32 hexadecimal digits: copy cluster_identity "
            "from `flo cluster status --format json`"
        )
    return identity.strip().lower()


async def _ask(channel: Channel) -> str | None:
    return _identity_in(await channel.send(ClusterIdentityRequest(), PING))


def _identity_in(answer: Reply) -> str | None:
    """Empty if the node does not know it yet, None if its release has none. Raises OSError."""
    if isinstance(answer, Refusal) and answer.reason is Reason.MALFORMED:
        raise OSError(answer.message)  # From a port that needs TLS: asking again would not help.
    check_answer(answer)
    return answer.identity if isinstance(answer, ClusterIdentity) else None

"""Makes the locks and elections of a client."""

import os
import socket
from math import inf
from typing import TYPE_CHECKING, cast

from flo._util.durations import amount_of, rounded
from flo._validation.names import encode_namespace
from flo.argument_types import Duration
from flo.election import Election
from flo.exceptions import ValidationError
from flo.lock import Lock, Terms

if TYPE_CHECKING:
    from flo.client import FloClient

TTL_S = (0.1, 86_400)


class LockFactory:
    """The part of a client that makes locks and elections."""

    def lock(
        self,
        name: str,
        ttl: Duration = 30,
        *,
        wait: Duration | None = None,
        owner: str | None = None,
    ) -> Lock:
        """A lock that one holder at a time has, in the whole cluster.

        The block begins when the lock is taken. It is renewed meanwhile; if that fails, the body is
        ended, and LockLostError raised. docs/client/locks.md says what that promises.

        ttl: after what time the lock is free when its holder has died: seconds, or text as "30s";
            0.1 s to a day.
        wait: how long to wait for the lock before LockNotAcquiredError; 0: not at all, None: for
            ever.
        owner: what others are told of the holder; by default its host and process.

        Raises ValidationError.

        Example:
            async with client.lock("report", ttl="30s", wait="10s") as lock:
                await client.kv.put("report:by", str(lock.token).encode())
        """
        return _lock(self, f"lock:{name}", self._terms(ttl, wait, owner))

    def election(self, name: str, ttl: Duration = 15, *, candidate: str | None = None) -> Election:
        """An election: of all candidates with this name, one leads.

        ttl: after what time another one leads when the leader has died; as of `lock`.
        candidate: what others are told of this one, such as its address; by default its host and
            process.

        Raises ValidationError.

        Example:
            async with client.election("scheduler", candidate="10.0.0.5:8080") as term:
                print(await client.election("scheduler").leader())
        """
        lock = _lock(self, f"election:{name}", self._terms(ttl, None, candidate))
        client = cast("FloClient", self)
        return Election(client._open_caller, client.kv, lock)

    def _terms(self, ttl: Duration, wait: Duration | None, owner: str | None) -> Terms:
        ttl_s = amount_of(ttl, 1000)
        if ttl_s is None or not TTL_S[0] <= ttl_s <= TTL_S[1]:
            raise ValidationError(f"ttl of {ttl!r}: give 0.1 s to a day, as 30 or '30s'")
        wait_s = inf if wait is None else amount_of(wait, 1000)
        if wait_s is None or wait_s < 0:
            raise ValidationError(f"wait of {wait!r}: give seconds, or text such as '10s'")
        namespace = encode_namespace(cast("FloClient", self).namespace)
        owner = owner or f"{socket.gethostname()}:{os.getpid()}"
        return Terms(namespace, rounded(ttl_s * 1000), wait_s, owner)


def _lock(factory: LockFactory, key: str, terms: Terms) -> Lock:
    client = cast("FloClient", factory)
    return Lock(client._open_caller, client.kv, key, terms)

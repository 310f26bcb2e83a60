"""Presents the client's API key on each new connection, before anything else is sent."""

from contextlib import suppress
from typing import TYPE_CHECKING

from flo._rpc.connection import Connection, TcpConnector
from flo._rpc.endpoints import Endpoint
from flo._rpc.transport import Channel, ChannelLost, Connector, LostCallback, Reply
from flo._util.api_keys import ROOT_PREFIX, RootKey
from flo.exceptions import ValidationError
from flo.wire.messages.access import KEY_BYTES_MAX, Auth
from flo.wire.messages.core import CallContext
from flo.wire.status import Reason, Refusal, Status

if TYPE_CHECKING:
    from ssl import SSLContext

_AUTH_MS = 2000
# A node tells an address that has sent many wrong keys to slow down; it serves right ones.
_WRONG_KEY = (Status.UNAUTHORIZED, Status.RATE_LIMITED)


class WrongKeyError(OSError):
    """The node does not accept the key."""


class NotYetError(OSError):
    """The node cannot check the key, or name its cluster, at the moment."""


class ApiKeyConnector:
    """Implements `Connector`: opens channels with another one, and presents a key on them."""

    def __init__(self, connector: Connector, key: str) -> None:
        self._connector = connector
        keys = [key, *key.legacy] if isinstance(key, RootKey) else [key]
        self._auths = [Auth(each.encode()) for each in keys]

    async def connect(self, endpoint: Endpoint, on_lost: LostCallback) -> Channel:
        for auth in self._auths[:-1]:
            with suppress(WrongKeyError, NotYetError):
                return await self._connect(endpoint, on_lost, auth)
        return await self._connect(endpoint, on_lost, self._auths[-1])

    async def _connect(self, endpoint: Endpoint, on_lost: LostCallback, auth: Auth) -> Channel:
        channel = await self._connector.connect(endpoint, on_lost)
        try:
            check_answer(await channel.send(auth, CallContext(deadline_ms=_AUTH_MS)))
        except BaseException:
            channel.close("the API key was not accepted")
            raise
        if isinstance(channel, Connection):
            channel.auth = auth
        return channel


def connector_of(
    given: Connector | None, key: str | None, tls: "SSLContext | None"
) -> tuple[Connector, bool]:
    """What opens a client's connections, and whether the client must stay at its endpoints: the key
    of the cluster's secret never leaves this machine in the clear. Raises ValidationError."""
    if given is not None and tls is not None:
        raise ValidationError("tls has no effect on a custom connector: pass only one of them")
    stays = tls is None and key is not None and key.startswith(ROOT_PREFIX)
    connector = TcpConnector(tls=tls, is_local=stays) if given is None else given
    return connector if key is None else ApiKeyConnector(connector, key), stays


def checked_key(key: object) -> str | None:
    """The key without surrounding white space. Raises ValidationError, which never shows it."""
    if key is None or isinstance(key, RootKey):
        return key
    if not isinstance(key, str):
        raise ValidationError(f"key: pass the API key as a str, not as {type(key).__name__}")
    key = key.strip()
    if not key:
        raise ValidationError("the API key is empty: pass a key from `flo key create`, or omit it")
    if len(key) > KEY_BYTES_MAX:
        raise ValidationError(
            f"the API key has {len(key)} characters: at most {KEY_BYTES_MAX} allowed"
        )
    if not key.isascii() or not key.isprintable() or " " in key:
        raise ValidationError(
            "the API key contains white space or other invalid characters: pass it exactly as "
            "`flo key create` printed it"
        )
    return key


def check_answer(answer: Reply) -> None:
    """Raises OSError if a node has turned down a request that opens a connection."""
    if isinstance(answer, ChannelLost):
        raise OSError(answer.message)
    # A node of an earlier release does not know the request, and does not need it.
    if isinstance(answer, Refusal) and answer.reason is not Reason.UNKNOWN_OP:
        raise (WrongKeyError if answer.status in _WRONG_KEY else NotYetError)(answer.message)

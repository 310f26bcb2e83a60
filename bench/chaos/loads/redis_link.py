"""One connection of redis-py, and what its errors say about the outcome of a command."""

import asyncio
import re
from collections.abc import Sequence
from typing import Any, TypeAlias

from redis import exceptions
from redis.asyncio import Connection, SSLConnection

from bench.chaos.client_access import ClientConnectSettings
from bench.chaos.histories.operations import OpOutcome
from flo.wire.phrases import NOT_RUN, OUTCOME_UNKNOWN, SCRIPT_TOO_LONG

Command = tuple[str, ...]
Reply: TypeAlias = Any
"""As RESP2 has it, with text in place of bytes."""

_NOT_RUN = re.compile(f"([A-Z]+ )?{NOT_RUN}|{SCRIPT_TOO_LONG}")
"""redis-py removes the first word if it knows it. A node may be frozen during a script."""
_BROKEN = (exceptions.ConnectionError, exceptions.TimeoutError, OSError)


class NoRetryRedisConnection:
    """For one call at a time. It sends nothing twice, as redis-py's `Redis` would."""

    def __init__(self, reach: ClientConnectSettings, node: int, timeout_s: float) -> None:
        self.node = node
        """Whose entrance it uses."""
        self._timeout_s = timeout_s
        host, port = reach.entrances[node - 1]
        options: dict[str, Any] = {
            "host": host,
            "port": port,
            "db": reach.namespace,
            "password": reach.key,
            "protocol": 2,
            "decode_responses": True,
            "encoding_errors": "backslashreplace",
            "socket_timeout": None,
            "socket_connect_timeout": None,
        }
        if reach.has_tls:
            options |= {
                "ssl_ca_certs": reach.authority_file,
                "ssl_check_hostname": True,
                "ssl_certfile": reach.certificate_file,
                "ssl_keyfile": reach.certificate_key_file,
            }
        self._connection = (SSLConnection if reach.has_tls else Connection)(**options)

    async def call(self, commands: Sequence[Command]) -> tuple[OpOutcome, Reply]:
        """Sends the commands at once; the outcome and the reply are those of the last one.

        Raises AssertionError for an error that no fault explains.
        """
        connection, unread, reply = self._connection, None, None
        try:
            async with asyncio.timeout(self._timeout_s):
                await connection.connect()  # type: ignore[no-untyped-call]
                unread = len(commands)
                await connection.send_packed_command(connection.pack_commands(commands))
                while unread:
                    unread -= 1
                    reply = await connection.read_response()
        except (exceptions.RedisError, OSError) as error:
            await self.close()
            outcome = outcome_of(error)
            if outcome is None:
                raise AssertionError(f"node {self.node} replied {error!r} to {commands}") from error
            if unread is None:
                return OpOutcome.FAILED, None
            return OpOutcome.UNKNOWN if unread else outcome, None
        if isinstance(reply, list) and any(isinstance(each, Exception) for each in reply):
            raise AssertionError(f"node {self.node} replied {reply!r} to {commands}")
        return OpOutcome.OK, reply

    async def close(self) -> None:
        """The next call connects again."""
        await self._connection.disconnect(nowait=True)


def outcome_of(error: Exception) -> OpOutcome | None:
    """For the command that met the error; None if no fault explains it."""
    if isinstance(error, exceptions.AuthenticationError):
        return None
    if _NOT_RUN.match(str(error)):
        return OpOutcome.FAILED
    if isinstance(error, _BROKEN) or str(error).startswith(OUTCOME_UNKNOWN):
        return OpOutcome.UNKNOWN
    return None

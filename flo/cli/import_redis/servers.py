"""Connections to the source and to the cluster, both in the Redis protocol."""

import os
import re
import time
from collections import deque
from collections.abc import Sequence
from typing import Any, TypeAlias
from urllib.parse import parse_qs, urlsplit

import click
import redis
from redis.exceptions import TryAgainError

from flo.wire.phrases import TRANSIENT_REDIS_ERRORS

Command: TypeAlias = tuple[bytes | str | int, ...]
Reply: TypeAlias = Any
"""As redis-py reads RESP2; a refusal is a ResponseError."""

PASSWORD_VARIABLE = "REDISCLI_AUTH"
_PAUSE_S = 0.2
_TIMEOUTS = 6
"""A pipeline is tried for so many times the timeout, which outlasts an election."""
_OPTIONS = ("db", "username", "password")
_TLS_FILES = ("ssl_ca_certs", "ssl_certfile", "ssl_keyfile")
_TLS_OPTIONS = (*_TLS_FILES, "ssl_cert_reqs", "ssl_check_hostname")


class ImportFailedError(Exception):
    """Ends the import. The message has no password."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


class RedisConnection:
    """One connection at a time, to any of the addresses of a server."""

    def __init__(
        self, name: str, urls: Sequence[str], timeout_s: float, password: str | None = None
    ) -> None:
        self.name = name
        advice = f"pass them as redis://USER:PASSWORD@HOST, or set {PASSWORD_VARIABLE}"
        self.credentials = f"the user and password ({advice})"
        """What it is said not to accept, with the remedy."""
        self._patience_s = _TIMEOUTS * timeout_s
        self._connections: deque[Any] = deque(
            redis.ConnectionPool.from_url(
                url,
                protocol=2,
                password=password,
                socket_timeout=timeout_s,
                socket_connect_timeout=timeout_s,
                # Before version 6, redis-py takes the certificate of any host by default.
                **({"ssl_check_hostname": True} if url.startswith("rediss:") else {}),
            ).make_connection()
            for url in urls
        )

    def select(self, database: int | str) -> None:
        """Chooses the database of later commands."""
        self.close()
        for each in self._connections:
            each.db = database

    def close(self) -> None:
        for each in self._connections:
            each.disconnect()

    def call(self, *command: bytes | str | int, patient: bool = True) -> Reply:
        """The reply to a command that must not be refused."""
        (reply,) = self.send([command], patient=patient)
        if isinstance(reply, redis.ResponseError):
            raise self.failure("REFUSED", f"refuses {command[0]!s}", reply)
        return reply

    def send(self, commands: Sequence[Command], *, patient: bool = True) -> list[Reply]:
        """The replies to a pipeline, which may run several times. Raises ImportFailedError."""
        until = time.monotonic() + self._patience_s * patient
        while True:
            try:
                return self._exchange(commands) if commands else []
            except redis.AuthenticationError as error:
                problem = f"does not accept {self.credentials}"
                raise self.failure("UNAUTHORIZED", problem, error) from None
            except redis.ResponseError as error:
                raise self.failure("REFUSED", "refuses the import", error) from None
            except (redis.RedisError, OSError, ValueError) as error:
                self.close()
                if time.monotonic() >= until:
                    problem = "does not answer (check its address, and whether it uses TLS)"
                    raise self.failure("CONNECTION_FAILED", problem, error) from None
                self._connections.rotate(-1)
                time.sleep(_PAUSE_S)

    def _exchange(self, commands: Sequence[Command]) -> list[Reply]:
        connection = self._connections[0]
        connection.send_packed_command(connection.pack_commands(commands))
        replies: list[Reply] = []
        for _ in commands:
            try:
                replies.append(connection.read_response())
            except redis.ResponseError as error:
                if isinstance(error, TryAgainError) or str(error).startswith(
                    TRANSIENT_REDIS_ERRORS
                ):
                    raise redis.ConnectionError(str(error)) from error
                if str(error).startswith("MISCONF"):
                    raise
                replies.append(error.with_traceback(None))
        return replies

    def failure(self, code: str, problem: str, error: Exception) -> ImportFailedError:
        # A server that does not know AUTH repeats its arguments.
        cause = str(error).partition(", with args beginning")[0]
        if password := self._connections[0].password:
            cause = cause.replace(password, "***")
        return ImportFailedError(code, f"{self.name} {problem}: {cause}")


def parse_url(url: str) -> tuple[str, int | None]:
    """The address in a URL, and its database. Raises UsageError, which never quotes the URL."""
    wrong = click.UsageError(
        "the URL must be redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE], the same with rediss://"
        " for TLS, or unix:///PATH. In a password, write / ? # as %2F %3F %23"
    )
    try:
        parts = urlsplit(url)
        port = parts.port
    except ValueError:
        raise wrong from None
    if not url.startswith(("redis://", "rediss://", "unix://")) or not url.isprintable():
        raise wrong
    if parts.fragment or "@" in parts.path + parts.query or port == 0:
        raise wrong
    query = parse_qs(parts.query)
    known = _OPTIONS + (_TLS_OPTIONS if parts.scheme == "rediss" else ())
    if query.keys() - known:
        raise click.UsageError(f"the URL has an unknown option: it takes {', '.join(known)}")
    if query.get("ssl_cert_reqs", ["none"])[0] not in ("none", "optional", "required"):
        raise click.UsageError("ssl_cert_reqs must be none, optional or required")
    if "ssl_keyfile" in query and "ssl_certfile" not in query:
        raise click.UsageError("ssl_keyfile needs ssl_certfile, the certificate of that key")
    for option in _TLS_FILES:
        if option in query and not os.path.isfile(query[option][0]):
            raise click.UsageError(f"{option} in the URL must name an existing file")
    if parts.scheme == "unix":
        address, database = parts.path, ""
    else:
        address = parts.netloc.rpartition("@")[2] + ("" if port else ":6379")
        address, database = address if parts.hostname else "", parts.path.strip("/")
    database = query.get("db", [database])[0]
    if not address or not re.fullmatch("[0-9]{0,9}", database):
        raise wrong
    return address, int(database) if database else None

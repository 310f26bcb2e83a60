"""Connects a client with the global options, and turns errors into one line and an exit code."""

import asyncio
import errno
import sys
from collections.abc import Awaitable, Callable
from typing import NoReturn

from flo._rpc.endpoints import parse_endpoints
from flo._rpc.observer import CallRetried, ClientEvent, Connected, ConnectFailed
from flo._util.api_keys import ROOT_PREFIX
from flo.cli.common import output
from flo.cli.common.output import EXIT_FAILED, EXIT_INTERRUPTED
from flo.cli.common.settings import Settings
from flo.cli.common.terminal import echo
from flo.client import FloClient
from flo.exceptions import ConnectionFailedError, FloError
from flo.wire.phrases import ALL_NAMESPACES, PERMISSION_NEEDED, TLS_ONLY

FIRST_ANSWER_MS = 3000
"""A node sends its partition table within this time; a peer that stays silent for longer is no
node."""
FIRST_TRIES_MAX = 6
"""After this many invalid answers, about half a second, the peer is no node either."""
_LOOPBACK = ("localhost", "127.", "::1")


def with_client(
    settings: Settings,
    work: Callable[[FloClient], Awaitable[int]],
    after_error: Callable[[FloError], None] | None = None,
) -> NoReturn:
    """Connects, runs `work`, and exits with its exit code, or with that of its error."""
    try:
        code = asyncio.run(run_with_client(settings, work, after_error))
        sys.stdout.flush()
    except KeyboardInterrupt:
        code = EXIT_INTERRUPTED
    except OSError as error:
        if error.errno == errno.EPIPE:
            # The reader of the output has closed the pipe.
            raise
        echo(f"flo: cannot write the result: {error.strerror}", err=True)
        code = EXIT_FAILED
    raise SystemExit(code)


async def run_with_client(
    settings: Settings,
    work: Callable[[FloClient], Awaitable[int]],
    after_error: Callable[[FloError], None] | None = None,
) -> int:
    """Connects, and returns the exit code of `work`, or prints its error."""
    contact = _FailFastConnector(settings)
    try:
        client = settings.client(contact.observe)
        try:
            await contact.make(client)
            return await work(client)
        finally:
            await client.close()
    except FloError as error:
        hint = access_hint(settings, error) or contact.hint(error)
        output.print_error(error, settings.output_format, hint=hint)
        if after_error is not None:
            after_error(error)
        return output.exit_code(error)


def access_hint(settings: Settings, error: FloError) -> str:
    """What helps after a refusal that concerns API keys or backups; empty if nothing is known."""
    operation = error._operation
    if error.code == "UNKNOWN_OP" and operation.startswith(("key.", "audit.")):
        return "API keys need release 0.8.0 or later: upgrade all nodes first"
    if error.code == "UNKNOWN_OP" and operation.startswith("backup."):
        return "Backups need release 0.8.0 or later: upgrade all nodes first"
    if error.code == "UNKNOWN_OP" and operation.startswith(("cluster.change", "cluster.members")):
        return "This command needs a node of release 0.12.0 or later: upgrade one first"
    if error.code == "LEADER_UNKNOWN" and operation.startswith("backup."):
        return (
            "A backup needs a majority of each partition's replicas: `flo doctor` shows which "
            "are unreachable"
        )
    if error.code != "UNAUTHORIZED" or TLS_ONLY in str(error):
        return ""
    credentials, text = settings.credentials, str(error)
    if PERMISSION_NEEDED in text:
        # The node has no reason of its own for this, which earlier clients could not read.
        is_elsewhere = "'default'" in text or f"read in {ALL_NAMESPACES}" in text
        return "Pass the API key's namespace with --namespace" * (
            is_elsewhere and not settings.has_namespace
        )
    if credentials.unused_secret:
        return f"The cluster secret was not used: {credentials.unused_secret}"
    if credentials.key is None:
        return (
            "Pass an API key with FLO_KEY, --key-file or --api-key; on a node's machine,"
            " --secret-file also works"
        )
    return "The secret file does not match this cluster's secret" * credentials.key.startswith(
        ROOT_PREFIX
    )


class _FailFastConnector:
    """Connects. With a single address, it gives up early if the peer is no node."""

    def __init__(self, settings: Settings) -> None:
        self._host = settings.host
        self._is_embedded = settings.embedded is not None
        self._timeout_ms = settings.timeout_ms
        self._scope: asyncio.Timeout | None = None
        self._somebody_listens = False
        self._has_handshake = bool(
            settings.credentials.key or settings.credentials.tls or settings.cluster_identity
        )
        self._tries = 0
        self._cause = ""

    def observe(self, event: ClientEvent) -> None:
        """Handles the client's events while it connects."""
        if isinstance(event, Connected):
            self._somebody_listens = True
        elif isinstance(event, ConnectFailed):
            # A node that is there fails this early only with a key, TLS or an expected identity.
            self._somebody_listens |= (
                self._has_handshake and "Connection refused" not in event.cause
            )
            self._cause = event.cause
        elif isinstance(event, CallRetried) and self._scope is not None:
            self._cause = event.cause
            self._tries += 1
            if self._tries == FIRST_TRIES_MAX:
                self._scope.reschedule(asyncio.get_running_loop().time())

    async def make(self, client: FloClient) -> None:
        """Connects. Raises FloError."""
        if self._is_embedded or len(parse_endpoints(self._host)) > 1:
            await client.connect()
            return
        limit_ms = min(FIRST_ANSWER_MS, self._timeout_ms)
        try:
            async with asyncio.timeout(limit_ms / 1000) as self._scope:
                await client.connect()
        except TimeoutError as error:
            why = self._cause or f"no answer within {limit_ms / 1000:g} s"
            raise ConnectionFailedError(
                f"{self._host} does not answer as a Flo node: {why}. Check that it is the client"
                " address of a node"
            ) from error
        finally:
            self._scope = None

    def hint(self, error: FloError) -> str:
        """Advice if nothing listens at the address; empty for other errors."""
        if self._somebody_listens or not isinstance(error, ConnectionFailedError):
            return ""
        endpoints = () if self._is_embedded else parse_endpoints(self._host)
        here = endpoints and all(each.host.startswith(_LOOPBACK) for each in endpoints)
        return "Start a cluster with `flo up`, or pass another address with --host" if here else ""

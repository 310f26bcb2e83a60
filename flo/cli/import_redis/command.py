"""Checks source and target, copies and compares database by database, and prints the result."""

import asyncio
import os
import re
import sqlite3
from contextlib import ExitStack, closing
from itertools import chain
from typing import NamedTuple, cast
from urllib.parse import urlencode

import click

from flo._rpc.endpoints import Endpoint, parse_endpoint, parse_endpoints
from flo._rpc.identity import OtherClusterError
from flo._util.display import escaped
from flo._util.happy_eyeballs import own_addresses
from flo.cli.common import output
from flo.cli.common.connecting import run_with_client
from flo.cli.common.credentials import TlsFiles
from flo.cli.common.data import warn
from flo.cli.common.output import EXIT_FAILED, EXIT_INTERRUPTED, EXIT_NO, EXIT_OK
from flo.cli.common.progress import Progress
from flo.cli.common.settings import Settings
from flo.cli.common.terminal import echo
from flo.cli.import_redis.copying import RedisKeyCopier
from flo.cli.import_redis.gaps import gaps
from flo.cli.import_redis.ledger import KeyOutcomes
from flo.cli.import_redis.reading import KeyReader
from flo.cli.import_redis.servers import (
    PASSWORD_VARIABLE,
    ImportFailedError,
    RedisConnection,
    parse_url,
)
from flo.client import FloClient
from flo.exceptions import FloError
from flo.export_types import PROBLEMS_MAX

_FLO_CREDENTIALS = "the API key (pass a valid one with FLO_KEY or --key-file)"
_DATABASE_MAX = 15
_PING_MS = 2_000
_CAUSES_MAX = 100
_NAMED_MAX = 1_000
"""Keys that JSON names for each cause."""
_SHOWN_BYTES_MAX = 100
_WORDS = {
    "there": "were there already",
    "expired": "had expired",
    "existing": "exist with other content",
    "refused": "cannot be copied",
    "different": "differ after the copy",
}


class ImportScope(NamedTuple):
    """What to copy, and where to."""

    databases: tuple[int, ...]
    """Empty: the one in the URL, or else all."""
    pattern: bytes
    into: str | None
    replace: bool


def _check_target(settings: Settings, source: str) -> None:
    """Raises UsageError."""
    if settings.embedded is not None:
        raise click.UsageError(
            "this import needs a client port: open the directory with listen, and pass that address"
            " with --host instead of --embedded"
        )
    if "@" in settings.host:  # The client's error would quote the password.
        raise click.UsageError(
            "--host must be the Flo address as HOST:PORT, without user and password"
        )
    if source in settings.host.split(","):
        raise click.UsageError(
            f"{source} is both source and target: the URL names Redis, and --host names Flo"
        )


def import_redis(settings: Settings, url: str, selection: ImportScope) -> int:
    """Returns the exit code. Raises UsageError."""
    address, in_url = parse_url(url)
    if in_url is not None:
        if selection.databases:
            raise click.UsageError("select databases in the URL or with --db, not both")
        selection = selection._replace(databases=(in_url,))
    _check_target(settings, address)
    timeout_s, password = settings.timeout_ms / 1000, os.environ.get(PASSWORD_VARIABLE) or None
    try:
        with ExitStack() as stack:
            source = RedisConnection(f"Redis at {address}", [url], timeout_s, password)
            stack.callback(source.close)
            info = _info(source, selection, patient=False)
            routes = _routes(source, selection, info or "")
            key = settings.credentials.key
            target = RedisConnection(
                f"Flo at {settings.host}", _node_urls(settings), timeout_s, key
            )
            target.credentials = _FLO_CREDENTIALS
            stack.callback(target.close)
            for gap in gaps(source, target, info, routes):
                warn(gap)
            ledger = stack.enter_context(closing(KeyOutcomes()))
            each_key = _KeyScanPass(source, target, ledger, selection)
            each_key.run(routes, comparing=False)
            # A database that was empty may have keys by now.
            info = _info(source, selection, patient=True)
            each_key.run(routes | _routes(source, selection, info or ""), comparing=True)
            return _print_result(settings, address, ledger)
    except KeyboardInterrupt:
        echo("flo: the import is incomplete: the same command resumes it", err=True)
        return EXIT_INTERRUPTED
    except sqlite3.OperationalError as error:
        code, message = (
            "NO_TEMPORARY_FILE",
            f"cannot write the temporary list of keys in TMPDIR: {error}",
        )
    except ImportFailedError as error:
        code, message = error.code, str(error)
    if settings.output_format == "json":
        retryable = code == "CONNECTION_FAILED"
        output.print_error_fields(code, message, outcome="unknown", retryable=retryable)
    else:
        echo(f"flo: {message}", err=True)
    return EXIT_FAILED


def _info(source: RedisConnection, selection: ImportScope, *, patient: bool) -> str | None:
    """None if the source refuses it, and the databases are known without it."""
    (reply,) = source.send([("INFO",)], patient=patient)
    if isinstance(reply, bytes):
        return reply.decode(errors="replace")
    if selection.databases:
        return None
    problem = "refuses INFO, which lists its databases (name them with --db, or allow +info)"
    raise source.failure("REFUSED", problem, reply)


def _routes(source: RedisConnection, selection: ImportScope, info: str) -> dict[int, str]:
    """For each database of the source, what to select in the cluster."""
    if "flo_version:" in info:
        raise click.UsageError(
            "the URL names a Flo node, not Redis: --host names the target, and `flo export` copies"
            " from Flo"
        )
    if "cluster_enabled:1" in info:
        raise click.UsageError(
            f"{source.name} is a node of a Redis Cluster, which has only a part of the keys: gather"
            " them in a standalone Redis, and import that"
        )
    if "_mode:sentinel" in info:
        raise click.UsageError(
            f"{source.name} is a Sentinel: pass the URL of the Redis server that it monitors"
        )
    if "master_link_status:down" in info:
        raise click.UsageError(
            f"{source.name} is a replica that is not in sync, so it may lack keys: wait, import "
            "from its master, or promote it with REPLICAOF NO ONE"
        )
    found = selection.databases or map(int, re.findall(r"^db(\d+):", info, re.MULTILINE))
    routes = {number: selection.into or str(number) for number in sorted(found)}
    if selection.into and len(routes) > 1:
        raise click.UsageError(f"--into takes one database, not {list(routes)}: choose with --db")
    for into in routes.values():
        if re.fullmatch("-?[0-9]{1,18}", into) and not 0 <= int(into) <= _DATABASE_MAX:
            raise click.UsageError(
                f"Flo has the databases 0 to {_DATABASE_MAX}, not {into}: select the source "
                "database with --db, and a target database or namespace with --into"
            )
    return routes


def _node_urls(settings: Settings) -> list[str]:
    """The given nodes, then the others of their cluster. Exits if none answers."""
    addresses: list[object] = []

    async def ask(client: FloClient) -> int:
        if settings.credentials.must_stay:
            addresses.extend(_own_addresses(client))
            return EXIT_OK
        nodes = cast("list[dict[str, object]]", (await client.cluster_status())["nodes"])
        told = [str(node["client_address"]) for node in nodes if node.get("client_address")]
        found = list(dict.fromkeys([*map(str, parse_endpoints(settings.host)), *told]))
        # Redis's protocol does not check the cluster's identity.
        foreign = await asyncio.gather(*[_is_of_other_cluster(client, each) for each in found])
        addresses.extend(each for each, other in zip(found, foreign, strict=True) if not other)
        return EXIT_OK

    if code := asyncio.run(run_with_client(settings, ask)):
        raise SystemExit(code)
    return [_url(each, settings.credentials.tls) for each in dict.fromkeys(addresses) if each]


async def _is_of_other_cluster(client: FloClient, address: str) -> bool:
    try:
        await client.ping(address, timeout_ms=_PING_MS)
    except FloError as error:
        return OtherClusterError in error._connect_errors
    return False


def _own_addresses(client: FloClient) -> list[Endpoint]:
    """Where a client that stays on this machine is connected."""
    given = [parse_endpoint(each.endpoint) for each in client.health().nodes if each.connected]
    return [Endpoint(own, each.port) for each in given for own in own_addresses(each.host)]


def _url(address: object, tls: TlsFiles | None) -> str:
    if tls is None:
        return f"redis://{address}"
    files = {"ssl_ca_certs": tls.ca, "ssl_certfile": tls.certificate, "ssl_keyfile": tls.key}
    return f"rediss://{address}?{urlencode({name: path for name, path in files.items() if path})}"


class _KeyScanPass(NamedTuple):
    """Goes through all keys once."""

    source: RedisConnection
    target: RedisConnection
    ledger: KeyOutcomes
    selection: ImportScope

    def run(self, routes: dict[int, str], *, comparing: bool) -> None:
        source, target, ledger, selection = self
        _, value_bytes_max = target.call("CONFIG", "GET", "proto-max-bulk-len")
        progress = Progress("compared" if comparing else "copied", things="keys")
        reader = KeyReader(source, selection.pattern, int(value_bytes_max), progress)
        copier = RedisKeyCopier(reader, target, replace=selection.replace)
        work = copier.compare if comparing else copier.copy
        try:
            for database, into in routes.items():
                source.select(database)
                target.select(into)
                # The second scan finds keys that were created meanwhile.
                new = (ledger.unknown(database, names) for names in reader.scan())
                for names in chain(ledger.without_problem(database), new):
                    for group in reader.read(names):
                        ledger.note(database, work(group))
                        progress.add(len(group))
        finally:
            progress.clear()


def _print_result(settings: Settings, address: str, ledger: KeyOutcomes) -> int:
    problems: list[dict[str, object]] = []
    for database, cause, count in ledger.causes(_CAUSES_MAX):
        keys = ledger.keys_with(database, cause, _NAMED_MAX)
        named = [output.value_fields(key, "key") for key in keys]
        problems.append({"database": database, "cause": cause, "count": count, "keys": named})
        if settings.output_format == "text":
            echo(f"flo: database {database}, {count:,} keys: {cause}", err=True)
            for key in keys[:PROBLEMS_MAX]:
                cut = "..." * (len(key) > _SHOWN_BYTES_MAX)
                echo(f"  '{escaped(key[:_SHOWN_BYTES_MAX])}{cut}'", err=True)
            if count > PROBLEMS_MAX:
                echo(f"  and {count - PROBLEMS_MAX:,} more", err=True)
    counts = ledger.counts()
    parts = [f"imported and compared {counts['written']:,} keys"]
    parts += [f"{counts[name]:,} {words}" for name, words in _WORDS.items() if counts[name]]
    document = {"source": address, **counts, "problems": problems}
    output.print_result(document, ", ".join(parts), settings.output_format)
    return EXIT_NO if problems else EXIT_OK

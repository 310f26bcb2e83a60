"""`flo key` and `flo audit`: who may use the cluster, and what admins have done."""

from dataclasses import asdict

import click

from flo._util.display import moment, now_ms, relative
from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.groups import CommandGroup
from flo.cli.common.output import EXIT_OK
from flo.cli.common.parameters import duration_option, limit_option
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.common.terminal import echo
from flo.client import FloClient
from flo.exceptions import FloError
from flo.key_types import AuditRecord, KeyInfo, KeyListResult, NewKey
from flo.wire.messages.access import KEY_TTL_MS_MAX, PAGE_MAX, RIGHTS

_KEY_HEADER = ("NAME", "ALLOW", "NAMESPACE", "CREATED", "BY", "EXPIRES", "USED")
_AUDIT_HEADER = ("TIME", "WHO", "ACTION", "NAMESPACE", "NAME", "DETAIL", "FROM", "DOOR", "NODE")
_COLOURS = {"expired": "red", "admin": "yellow"}
_IS_OPEN = "the cluster is open: clients without a valid API key have full access"
_BY_SECRET = (
    "for admin access, pass --secret-file with the cluster's secret, on a node's machine or over "
    "TLS; if the nodes have no secret, restart them with one"
)


@click.group("key", cls=CommandGroup)
def key_group() -> None:
    """Create, list and remove API keys.

    These commands need a key with the admin permission in all namespaces, or --secret-file.
    docs/operate/security.md is the manual.

    \b
    Example: flo key list
    """


@key_group.command("create")
@click.argument("name")
@click.option(
    "--allow",
    required=True,
    type=click.Choice(list(RIGHTS)),
    help="Permission of the key; write includes read, and admin includes both.",
)
@duration_option(
    "--expires", "Seconds until the key expires. [never]", metavar="S", most=KEY_TTL_MS_MAX
)
@click.option("--keep-open", is_flag=True, help="Keep accepting clients that have no API key.")
@global_options
@pass_settings
def create(
    settings: Settings, name: str, *, allow: str, expires: int | None, keep_open: bool
) -> None:
    """Create the key NAME, and print it; it cannot be shown again.

    The key is limited to the namespace of the option --namespace; without that option it has access
    to all namespaces, whatever FLO_NAMESPACE says. From then on every client needs a key. With
    --keep-open, keys are not required until you run flo key require, so you can distribute them
    first.

    \b
    JSON: {"name", "key", "required", "unconfirmed": [ids]}; required: whether clients need a key

    \b
    Example: flo key create web --allow write --namespace shop --expires 90d
    """
    namespace = settings.flags.get("client.namespace")

    async def work(client: FloClient) -> int:
        # Afterwards this client may have no permissions any more.
        before = await client.keys.list()
        try:
            made = await client.keys.create(
                name, allow, namespace=namespace, expires=expires, keep_open=keep_open
            )
        except FloError as error:
            if error.outcome == "unknown" and settings.output_format == "text":
                _say(
                    f"if `flo key list` shows {name}, the key was created but its value is lost: "
                    "remove it, and create it again"
                )
            raise
        try:
            output.print_result(asdict(made), made.key, settings.output_format)
        except OSError:
            _say(
                f"the key {name} was created, but its value could not be printed: remove it, and "
                "create it again"
            )
            raise
        if settings.output_format == "text":
            _advise(made, before, manages=allow == "admin" and namespace is None)
        return EXIT_OK

    with_client(settings, work)


def _advise(made: NewKey, before: KeyListResult, *, manages: bool) -> None:
    if output.is_terminal("stdout"):
        _say("store the key now, as it is not shown again; commands read it from FLO_KEY")
    if made.unconfirmed:
        _say(
            f"{_late(made.unconfirmed)}: the new key may be refused there until the change arrives"
        )
    if not made.required:
        _say(f"{_IS_OPEN}, until `flo key require`")
    elif not before.required:
        _say("from now on every client needs a key")
        if not manages:
            _say_if_unmanaged(before)


@key_group.command("list")
@global_options
@pass_settings
def list_keys(settings: Settings) -> None:
    """List the keys with their permissions.

    A key for all namespaces is shown with *. USED is the last use that a running node remembers.

    \b
    JSON: {"keys": [{"name", "allow", "namespace", "created_ms", "created_by", "expires_ms",
      "used_ms"}], "required"}; null: all namespaces, never

    \b
    Example: flo key list
    """

    async def work(client: FloClient) -> int:
        found = await client.keys.list()
        if settings.output_format == "json":
            output.print_json(asdict(found))
            return EXIT_OK
        if found.keys:
            output.print_rows(_KEY_HEADER, map(_key_row, found.keys), _COLOURS)
        if not found.required:
            _say(_IS_OPEN)
        elif not found.keys:
            _say("there are no keys, but the cluster requires clients to have an API key")
        return EXIT_OK

    with_client(settings, work)


def _key_row(key: KeyInfo) -> tuple[str, ...]:
    expires = "never" if key.expires_ms is None else relative(key.expires_ms)
    return (
        key.name,
        key.allow,
        key.namespace or "*",
        relative(key.created_ms),
        key.created_by,
        "expired" if _has_expired(key) else expires,
        "-" if key.used_ms is None else relative(key.used_ms),
    )


@key_group.command("remove")
@click.argument("name")
@global_options
@pass_settings
def remove(settings: Settings, name: str) -> None:
    """Revoke the key NAME, and close its connections.

    Returns when all connected nodes have revoked the key, and lists the nodes that have not
    confirmed; repeat the command to check them again. The exit code is 1 if no such key has existed
    within the last hour.

    \b
    JSON: {"name", "required", "unconfirmed": [ids]}

    \b
    Example: flo key remove web
    """

    async def work(client: FloClient) -> int:
        change = await client.keys.remove(name)
        output.print_result({"name": name, **asdict(change)}, "removed", settings.output_format)
        if settings.output_format == "text":
            _say_if_late(change.unconfirmed, "the revoked key may still work there")
            if not change.required:
                _say(
                    f"{_IS_OPEN}, including those that used {name}, until you run `flo key require`"
                )
        return EXIT_OK

    with_client(settings, work)


@key_group.command("require")
@click.option("--off", is_flag=True, help="Stop requiring keys: every client has all permissions.")
@global_options
@pass_settings
def require(settings: Settings, *, off: bool) -> None:
    """Refuse clients without a key from now on.

    Run this after flo key create --keep-open, once all clients have their keys.

    \b
    JSON: {"required", "unconfirmed": [ids]}

    \b
    Example: flo key require
    """

    async def work(client: FloClient) -> int:
        before = await client.keys.list()
        change = await client.keys.require(not off)
        text = "every client needs a key" if change.required else _IS_OPEN
        output.print_result(asdict(change), text, settings.output_format)
        if settings.output_format == "text":
            _say_if_late(change.unconfirmed, "the change may not have taken effect there")
            if change.required and not before.required:
                _say_if_unmanaged(before)
        return EXIT_OK

    with_client(settings, work)


@click.command("audit")
@limit_option
@global_options
@pass_settings
def audit_command(settings: Settings, limit: int) -> None:
    """Show the audit log, newest first.

    The log records changes to API keys and settings, and what was purged, deleted or imported with
    the admin permission. Reading it needs that permission in all namespaces, or --secret-file.

    \b
    JSON: {"records": [{"time_ms", "who", "address", "door", "node", "action", "namespace", "name",
      "detail"}], "more"}

    \b
    Example: flo audit --limit 20
    """

    async def work(client: FloClient) -> int:
        records, more = await _records(client, limit)
        if settings.output_format == "json":
            output.print_json({"records": [asdict(each) for each in records], "more": more})
        elif records:
            output.print_rows(_AUDIT_HEADER, map(_audit_row, records))
            output.print_more(limit, "records", more=more)
        elif output.is_terminal("stdout"):
            _say("the audit log has no records")
        return EXIT_OK

    with_client(settings, work)


async def _records(client: FloClient, limit: int) -> tuple[list[AuditRecord], bool]:
    found: list[AuditRecord] = []
    cursor: bytes | None = None
    while True:
        page = await client.keys.audit(limit=min(limit - len(found), PAGE_MAX), cursor=cursor)
        found += page.records
        cursor = page.cursor
        if cursor is None or len(found) >= limit:
            return found, cursor is not None


def _audit_row(record: AuditRecord) -> list[object]:
    what = (record.who, record.action, record.namespace, record.name, record.detail)
    where = (record.address, record.door, record.node)
    return [moment(record.time_ms), *(each or "-" for each in (*what, *where))]


def _has_expired(key: KeyInfo) -> bool:
    return key.expires_ms is not None and key.expires_ms <= now_ms()


def _say_if_unmanaged(found: KeyListResult) -> None:
    admins = [each for each in found.keys if each.allow == "admin" and each.namespace is None]
    if all(map(_has_expired, admins)):
        _say(f"no API key has permission to manage keys: {_BY_SECRET}")


def _say_if_late(nodes: tuple[int, ...], consequence: str) -> None:
    if nodes:
        _say(f"{_late(nodes)}: {consequence}. Repeat the command to check again")


def _late(nodes: tuple[int, ...]) -> str:
    ids = ", ".join(map(str, nodes))
    return f"nodes {ids} have not confirmed" if len(nodes) > 1 else f"node {ids} has not confirmed"


def _say(text: str) -> None:
    echo(f"flo: {text}", err=True)

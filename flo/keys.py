"""API keys and the audit, reached as `client.keys`."""

from collections.abc import Callable
from typing import cast

from flo._rpc.caller import Caller
from flo._util.api_keys import digest_of, looks_like_key, name_problem, new_key
from flo._validation.checks import ms_within_if_given, within
from flo._validation.names import decode_key, encode_namespace
from flo.argument_types import Duration
from flo.exceptions import ValidationError
from flo.key_types import AuditRecord, AuditResult, KeyChange, KeyInfo, KeyListResult, NewKey
from flo.wire.messages.access import (
    KEY_TTL_MS_MAX,
    PAGE_MAX,
    RIGHT_NAMES,
    RIGHTS,
    AuditPage,
    AuditRead,
    KeyCreate,
    KeyList,
    KeyPage,
    KeyRemove,
    KeyRequire,
    KeyRow,
    KeysChanged,
)


class KeyOperations:
    """`client.keys`: who may use the cluster, and what admins have done. Each call needs the
    `admin` permission in all namespaces; docs/operate/security.md is the manual.

    Example:
        print((await client.keys.list()).required)  # False
    """

    def __init__(self, caller: Callable[[], Caller]) -> None:
        self._caller = caller

    async def create(
        self,
        name: str,
        allow: str,
        *,
        namespace: str | None = None,
        expires: Duration | None = None,
        keep_open: bool = False,
        timeout_ms: Duration | None = None,
    ) -> NewKey:
        """Makes a key, which only the result holds. From then on every client needs a key.

        name: up to 64 letters, digits, dots, dashes and underscores.
        allow: "read", "write" or "admin"; each includes those before it.
        namespace: the only one that the key reaches; None is all, not the client's default.
        expires: how long it is valid: milliseconds, a timedelta or text such as "90d".
        keep_open: an open cluster goes on serving clients without a key, until `require`.

        Raises ConflictError if the name is taken. After an error whose outcome is unknown, remove
        the name before you use it again.

        Example:
            made = await client.keys.create("web", "write", namespace="shop", keep_open=True)
            print(made.key.startswith("flo_"))  # True
            await client.keys.remove("web")
        """
        if allow not in tuple(RIGHTS):
            raise ValidationError(f'allow of {allow!r:.40}: give "read", "write" or "admin"')
        if namespace == "":
            raise ValidationError("the namespace of a key is empty: name one, or none for all")
        key = new_key()
        request = KeyCreate(
            _encode_name(name),
            digest_of(key.encode()),
            RIGHTS[allow],
            b"" if namespace is None else encode_namespace(namespace),
            ms_within_if_given("expires", expires, 1, KEY_TTL_MS_MAX) or 0,
            _switch("keep_open", keep_open),
        )
        change = await self._change(request, timeout_ms)
        return NewKey(name, key, change.required, change.unconfirmed)

    async def remove(self, name: str, *, timeout_ms: Duration | None = None) -> KeyChange:
        """Revokes a key, and ends its connections on all nodes but the `unconfirmed` ones.

        May be repeated for an hour, to ask those again. Raises NotFoundError.

        Example:
            await client.keys.create("report", "read", keep_open=True)
            print((await client.keys.remove("report")).unconfirmed)  # ()
        """
        return await self._change(KeyRemove(_encode_name(name)), timeout_ms)

    async def require(
        self, required: bool = True, *, timeout_ms: Duration | None = None
    ) -> KeyChange:
        """Closes the cluster to clients without a key; with False, opens it to everybody.

        Example:
            print((await client.keys.require(False)).required)  # False
        """
        return await self._change(KeyRequire(_switch("required", required)), timeout_ms)

    async def audit(
        self, *, limit: int = 100, cursor: bytes | None = None, timeout_ms: Duration | None = None
    ) -> AuditResult:
        """Returns one page of the audit, the newest record first: at most `limit` (1 to 1000), from
        the `cursor` of the page before.

        Example:
            for record in (await client.keys.audit(limit=20)).records:
                print(record.who, record.action, record.name)
        """
        if not isinstance(cursor, bytes | None):
            raise ValidationError("cursor: give that of the page before, or None")
        request = AuditRead(cursor or b"", within("limit", limit, 1, PAGE_MAX))
        page = cast(AuditPage, await self._caller().call(request, timeout_ms=timeout_ms))
        return AuditResult([AuditRecord(*row) for row in page.records], page.cursor)

    async def list(self, *, timeout_ms: Duration | None = None) -> KeyListResult:
        """Lists all keys by name, with their permissions; `timeout_ms` applies per 1000 keys.

        Example:
            for each in (await client.keys.list()).keys:
                print(each.name, each.allow, each.namespace)
        """
        found: list[KeyInfo] = []
        after = b""
        while True:
            page = cast(KeyPage, await self._caller().call(KeyList(after), timeout_ms=timeout_ms))
            found += map(_info, page.keys)
            if not page.more or not page.keys:
                return KeyListResult(found, page.is_required)
            after = page.keys[-1].name

    async def _change(
        self, request: KeyCreate | KeyRemove | KeyRequire, timeout_ms: Duration | None
    ) -> KeyChange:
        answer = cast(KeysChanged, await self._caller().call(request, timeout_ms=timeout_ms))
        return KeyChange(answer.is_required, tuple(answer.unconfirmed))


def _encode_name(name: object) -> bytes:
    if not isinstance(name, str):
        raise ValidationError(f"the name of a key is a str, not {type(name).__name__}")
    if looks_like_key(name):
        raise ValidationError("give the name of the key, as `flo key list` shows it, not the key")
    problem = name_problem(name)
    if problem is not None:
        raise ValidationError(problem)
    return name.encode()


def _switch(name: str, given: object) -> bool:
    if not isinstance(given, bool):
        raise ValidationError(f"{name} of {given!r:.40}: give True or False")
    return given


def _info(row: KeyRow) -> KeyInfo:
    return KeyInfo(
        decode_key(row.name),
        RIGHT_NAMES.get(row.right, str(row.right)),
        decode_key(row.scope) if row.scope else None,
        row.created_ms,
        row.created_by,
        row.expires_ms or None,
        row.used_ms or None,
    )

"""API keys and the audit log, available as `client.keys`."""

from collections.abc import Callable
from typing import cast

from flo._rpc.caller import RpcCaller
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
    AccessKeyCreate,
    AccessKeyList,
    AccessKeyPage,
    AccessKeyRemove,
    AccessKeyRow,
    AccessKeysChanged,
    AuditPage,
    AuditRead,
    SetAuthRequired,
)


class KeyOperations:
    """API keys and the audit log, available as `client.keys`.

    Every call requires the `admin` permission in all namespaces. See docs/operate/security.md.

    Example:
        print((await client.keys.list()).required)  # False
    """

    def __init__(self, caller: Callable[[], RpcCaller]) -> None:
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
        """Creates an API key. From then on all clients need a key, unless `keep_open` is set.

        After an error whose `outcome` is "unknown", remove the name before reusing it.

        Args:
            name: Up to 64 letters, digits, dots, dashes and underscores.
            allow: The permission: "read", "write" or "admin". Each includes the preceding ones.
            namespace: The only namespace that the key can access. Default: all namespaces.
            expires: The key's lifetime: milliseconds, a `timedelta`, or text such as "90d".
                Default: no expiry.
            keep_open: Let an open cluster keep serving clients without a key, until `require`.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Returns:
            A `NewKey`. Store its `key` now: it cannot be read again.

        Raises:
            ConflictError: The name is in use.

        Example:
            made = await client.keys.create("web", "write", namespace="shop", keep_open=True)
            print(made.key.startswith("flo_"))  # True
            await client.keys.remove("web")
        """
        if allow not in tuple(RIGHTS):
            raise ValidationError(
                f'invalid allow {allow!r:.40}: expected "read", "write" or "admin"'
            )
        if namespace == "":
            raise ValidationError(
                "the namespace of an API key is empty: pass a namespace, or None for all namespaces"
            )
        key = new_key()
        request = AccessKeyCreate(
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
        """Revokes an API key, and closes the connections that use it.

        Args:
            name: The key's name, not the key itself.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Returns:
            A `KeyChange`. Its `unconfirmed` nodes may still accept the key: repeat the call within
            an hour to retry them.

        Raises:
            NotFoundError: No key has this name.

        Example:
            await client.keys.create("report", "read", keep_open=True)
            print((await client.keys.remove("report")).unconfirmed)  # ()
        """
        return await self._change(AccessKeyRemove(_encode_name(name)), timeout_ms)

    async def require(
        self, required: bool = True, *, timeout_ms: Duration | None = None
    ) -> KeyChange:
        """Sets whether clients need an API key.

        Args:
            required: True (default) rejects clients without a key; False admits everybody.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Returns:
            A `KeyChange` with the nodes that have not confirmed the change.

        Example:
            print((await client.keys.require(False)).required)  # False
        """
        return await self._change(SetAuthRequired(_switch("required", required)), timeout_ms)

    async def audit(
        self, *, limit: int = 100, cursor: bytes | None = None, timeout_ms: Duration | None = None
    ) -> AuditResult:
        """Returns one page of the audit log, newest record first.

        Args:
            limit: Maximum number of records, 1 to 1,000 (default 100).
            cursor: The previous page's cursor. Default: the first page.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Example:
            for record in (await client.keys.audit(limit=20)).records:
                print(record.who, record.action, record.name)
        """
        if not isinstance(cursor, bytes | None):
            raise ValidationError("invalid cursor: pass the previous page's cursor, or None")
        request = AuditRead(cursor or b"", within("limit", limit, 1, PAGE_MAX))
        page = cast(AuditPage, await self._caller().call(request, timeout_ms=timeout_ms))
        return AuditResult([AuditRecord(*row) for row in page.records], page.cursor)

    async def list(self, *, timeout_ms: Duration | None = None) -> KeyListResult:
        """Lists all API keys with their permissions, sorted by name.

        Args:
            timeout_ms: Time limit per 1,000 keys in milliseconds. Default: the client's.

        Example:
            for each in (await client.keys.list()).keys:
                print(each.name, each.allow, each.namespace)
        """
        found: list[KeyInfo] = []
        after = b""
        while True:
            page = cast(
                AccessKeyPage,
                await self._caller().call(AccessKeyList(after), timeout_ms=timeout_ms),
            )
            found += map(_info, page.keys)
            if not page.more or not page.keys:
                return KeyListResult(found, page.is_required)
            after = page.keys[-1].name

    async def _change(
        self,
        request: AccessKeyCreate | AccessKeyRemove | SetAuthRequired,
        timeout_ms: Duration | None,
    ) -> KeyChange:
        answer = cast(AccessKeysChanged, await self._caller().call(request, timeout_ms=timeout_ms))
        return KeyChange(answer.is_required, tuple(answer.unconfirmed))


def _encode_name(name: object) -> bytes:
    if not isinstance(name, str):
        raise ValidationError(f"the name of an API key must be a str, not {type(name).__name__}")
    if looks_like_key(name):
        raise ValidationError(
            "pass the name of the key, as `flo key list` shows it, not the secret key itself"
        )
    problem = name_problem(name)
    if problem is not None:
        raise ValidationError(problem)
    return name.encode()


def _switch(name: str, given: object) -> bool:
    if not isinstance(given, bool):
        raise ValidationError(f"{name} of {given!r:.40}: expected True or False")
    return given


def _info(row: AccessKeyRow) -> KeyInfo:
    return KeyInfo(
        decode_key(row.name),
        RIGHT_NAMES.get(row.right, str(row.right)),
        decode_key(row.scope) if row.scope else None,
        row.created_ms,
        row.created_by,
        row.expires_ms or None,
        row.used_ms or None,
    )

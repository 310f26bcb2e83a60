"""Stores and reads the secrets of a namespace.

A secret is a system key: a line of JSON, and the value as a node has sealed it. No error here may
show a value.
"""

import asyncio
import json
import re
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple, cast

from flo.exceptions import ConflictError, NotFoundError, ValidationError
from flo.functions._store import system_keys as _system
from flo.functions._store.topics import announcement
from flo.functions.secret_types import SecretInfo
from flo.wire.messages.engine import SystemKeyChange, SystemKeyRow
from flo.wire.messages.engine_terms import system_key
from flo.wire.messages.secret import (
    SECRET_BYTES_MAX,
    SECRET_NAME_BYTES_MAX,
    SECRETS,
    SecretBytes,
    SecretDecrypt,
    SecretEncrypt,
)
from flo.wire.status import Ran, Reason

if TYPE_CHECKING:
    from flo.functions._store.gateway import Gateway

DECLARED_MAX = 64
"""Each task of a function reads all that it declares."""
DESCRIPTION_BYTES_MAX = 1024

_NAME = r"[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)*"
_PREFIX = system_key(SECRETS, b"secret/")
_HEAD = ("revision", "description", "created_ms", "updated_ms")


class _StoredSecret(NamedTuple):
    info: SecretInfo
    sealed: bytes
    version: int = 0

    @classmethod
    def of(cls, row: SystemKeyRow) -> "_StoredSecret":
        head, _, sealed = row.value.partition(b"\n")
        fields = json.loads(head)
        info = SecretInfo(row.key[len(_PREFIX) :].decode(), *[fields[each] for each in _HEAD])
        return cls(info, sealed, row.version)

    def encode(self) -> bytes:
        head = {each: getattr(self.info, each) for each in _HEAD}
        return json.dumps(head).encode() + b"\n" + self.sealed


def check_name(name: object) -> str:
    """Raises ValidationError."""
    if not _is_name(name):
        raise ValidationError(
            f"a secret's name must have 1 to {SECRET_NAME_BYTES_MAX} ASCII letters, digits, _ and "
            "-, with single dots between them, such as STRIPE_KEY"
        )
    return cast(str, name)


def declared(secrets: str | Iterable[str]) -> tuple[str, ...]:
    """The names in the option `secrets` of a function. Raises ValidationError."""
    names = [secrets] if isinstance(secrets, str) or not isinstance(secrets, Iterable) else secrets
    found = tuple(dict.fromkeys(map(check_name, names)))
    if len(found) > DECLARED_MAX:
        raise ValidationError(
            f"the function declares {len(found)} secrets: at most {DECLARED_MAX} allowed"
        )
    return found


async def reveal(gateway: "Gateway", names: Sequence[str]) -> dict[str, str]:
    """The values of those that exist. Raises GenericServerError if the node lacks a key."""

    async def value_of(name: str) -> bytes | None:
        stored = await _read(gateway, name) if _is_name(name) else None
        return None if stored is None else await _open(gateway, stored)

    found = zip(names, await asyncio.gather(*map(value_of, names)), strict=True)
    return {name: value.decode(errors="replace") for name, value in found if value is not None}


async def listing(gateway: "Gateway") -> list[SecretInfo]:
    rows = await _system.scan(gateway, gateway.home(SECRETS), _PREFIX)
    return [_StoredSecret.of(row).info for row in rows]


async def info_of(gateway: "Gateway", name: str) -> SecretInfo:
    """Raises NotFoundError."""
    return (await _needed(gateway, name)).info


async def put(
    gateway: "Gateway", name: str, value: object, description: object, *, must_exist: bool = False
) -> SecretInfo:
    """A description of None keeps the old one."""
    check_name(name)
    text = _description(description)
    sealed = await _seal(gateway, name, _encoded("value", value, SECRET_BYTES_MAX))
    while True:
        old = await (_needed if must_exist else _read)(gateway, name)
        now_ms = gateway.now_ms()
        before = SecretInfo(name, 0, "", now_ms, now_ms) if old is None else old.info
        new = _StoredSecret(_next(before, name, text, now_ms), sealed)
        if await _commit(gateway, old, new):
            return new.info


async def amend(gateway: "Gateway", name: str, new_name: object, description: object) -> SecretInfo:
    """Renames or describes a secret. Raises ConflictError if the new name is in use."""
    to, text = name if new_name is None else check_name(new_name), _description(description)
    while True:
        old = await _needed(gateway, name)
        sealed = old.sealed
        if to != name:
            if await _read(gateway, to) is not None:
                message = f"the secret {to!r} exists: delete it first, or choose another name"
                raise ConflictError(message, reason=Reason.CONDITION_FAILED, ran=Ran.NO)
            sealed = await _seal(gateway, to, await _open(gateway, old))
        elif text in (None, old.info.description):
            return old.info
        new = _StoredSecret(_next(old.info, to, text, gateway.now_ms()), sealed)
        if await _commit(gateway, old, new):
            return new.info


async def delete(gateway: "Gateway", name: str) -> bool:
    """False if there was none."""
    while (old := await _read(gateway, check_name(name))) is not None:
        if await _commit(gateway, old, None):
            return True
    return False


def no_secret(gateway: "Gateway", name: str) -> NotFoundError:
    return NotFoundError(
        f"namespace {gateway.namespace.decode()!r} has no secret {name!r}: `flo secret list` shows"
        " those that exist",
        reason=Reason.NOT_FOUND,
        ran=Ran.NO,
    )


def _is_name(name: object) -> bool:
    is_short = isinstance(name, str) and len(name) <= SECRET_NAME_BYTES_MAX
    return is_short and re.fullmatch(_NAME, cast(str, name)) is not None


def _encoded(what: str, text: object, bytes_max: int) -> bytes:
    if not isinstance(text, str):
        raise ValidationError(f"a secret's {what} must be text, not {type(text).__name__}")
    data = text.encode(errors="replace")
    if len(data) > bytes_max:
        raise ValidationError(
            f"a secret's {what} of {len(data)} bytes: at most {bytes_max} allowed"
        )
    if data.decode() != text:
        raise ValidationError(f"a secret's {what} must be valid Unicode: encode bytes as base64")
    return data


def _description(given: object) -> str | None:
    return None if given is None else _encoded("description", given, DESCRIPTION_BYTES_MAX).decode()


def _next(old: SecretInfo, name: str, description: str | None, now_ms: int) -> SecretInfo:
    text = old.description if description is None else description
    return replace(old, name=name, revision=old.revision + 1, description=text, updated_ms=now_ms)


async def _seal(gateway: "Gateway", name: str, value: bytes) -> bytes:
    body = SecretEncrypt(gateway.namespace, name.encode(), value)
    return cast(SecretBytes, await gateway.ask(body, gateway.home(SECRETS))).data


async def _open(gateway: "Gateway", stored: _StoredSecret) -> bytes:
    body = SecretDecrypt(gateway.namespace, stored.info.name.encode(), stored.sealed)
    return cast(SecretBytes, await gateway.ask(body, gateway.home(SECRETS))).data


def _key(name: str) -> bytes:
    return _PREFIX + name.encode()


async def _read(gateway: "Gateway", name: str) -> _StoredSecret | None:
    row = await _system.get(gateway, gateway.home(SECRETS), _key(name))
    return None if row is None else _StoredSecret.of(row)


async def _needed(gateway: "Gateway", name: str) -> _StoredSecret:
    stored = await _read(gateway, check_name(name))
    if stored is None:
        raise no_secret(gateway, name)
    return stored


async def _commit(gateway: "Gateway", old: _StoredSecret | None, new: _StoredSecret | None) -> bool:
    """Replaces `old` by `new`, which may have another name, and announces it. False if one of the
    two names has changed since it was read."""
    expected: dict[bytes, int] = {}
    changes: dict[str, tuple[str, SecretInfo, bytes | None]] = {}
    if old is not None:
        expected[_key(old.info.name)] = old.version
        changes[old.info.name] = "deleted", old.info, None
    if new is not None:
        name = new.info.name
        expected.setdefault(_key(name), 0)
        changes[name] = "updated" if name in changes else "created", new.info, new.encode()
    writes, posts, now_ms = [], [], gateway.now_ms()
    for name, (action, info, value) in changes.items():
        writes.append(SystemKeyChange(_key(name), value))
        data = {"name": name, "action": action, "revision": info.revision}
        posts.append(
            announcement(gateway.namespace, f"system.secret.{name}.{action}", data, now_ms)
        )
    try:
        await _system.commit(gateway, gateway.home(SECRETS), expected, tuple(writes), tuple(posts))
    except ConflictError as error:
        if error.reason is not Reason.CAS_MISMATCH:
            raise
        return False
    return True

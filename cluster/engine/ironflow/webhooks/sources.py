"""Stores the sources of webhooks.

A source is the system key `source/<key>` with the home `@webhooks`, and its value is
`WebhookSource` as JSON. Each creation also writes the key `sources`, so that two cannot pass the
limit together. A source's id is `wh_<key>_<namespace>`: a post names no environment, and so needs
no index.

Signing secrets are sealed for the engine's namespace, under the source's id. So neither a function
nor a key of the environment can open them.
"""

import hmac
import json
import re
from base64 import b64decode, b64encode
from collections.abc import Callable
from hashlib import sha256
from secrets import token_hex
from typing import NamedTuple

from cluster.engine.ironflow.calls import ApiError, Message, invalid, not_found
from cluster.engine.ironflow.values import dump, time_text
from flo.exceptions import ConflictError, GenericServerError
from flo.functions._sourcing.webhook_signatures import SECRET_BYTES_MAX, SignatureScheme
from flo.functions._store import system_keys as system
from flo.functions._store.gateway import Gateway
from flo.wire.limits import NAMESPACE_BYTES_MAX
from flo.wire.messages.engine import SystemKeyChange
from flo.wire.messages.engine_terms import ENGINE, system_key
from flo.wire.messages.secret import SecretBytes, SecretDecrypt, SecretEncrypt
from flo.wire.status import Reason

WEBHOOKS = b"@webhooks"
SOURCES_MAX = 256

_PREFIX = system_key(WEBHOOKS, b"source/")
_CREATIONS = system_key(WEBHOOKS, b"sources")
_ID = re.compile(rf"wh_([0-9a-f]{{32}})_([A-Za-z0-9_.-]{{1,{NAMESPACE_BYTES_MAX}}})")
_TOKEN_SHOWN = len("ifwh_") + 8


class WebhookSource(NamedTuple):
    key: str
    event_prefix: str
    created_ms: int
    updated_ms: int
    name: str = ""
    metadata: Message | None = None
    schema_version: int = 1
    verify_header: str = ""
    verify_algorithm: str = ""
    verify_config: Message | None = None
    token_digest: str = ""
    token_prefix: str = ""
    secret: str = ""
    """Sealed, in base64; so is `previous`."""
    previous: str = ""
    previous_until_ms: int = 0

    @property
    def scheme(self) -> SignatureScheme:
        if self.verify_config:
            return SignatureScheme(**self.verify_config)
        return SignatureScheme(
            self.verify_header, algorithm=self.verify_algorithm or SignatureScheme().algorithm
        )

    def id_in(self, gateway: Gateway) -> str:
        return f"wh_{self.key}_{gateway.namespace.decode()}"

    def with_token(self, token: str) -> "WebhookSource":
        return self._replace(token_digest=_digest(token), token_prefix=token[:_TOKEN_SHOWN])

    def has_token(self, token: str) -> bool:
        return hmac.compare_digest(_digest(token), self.token_digest)

    def has_previous(self, now_ms: int) -> bool:
        return bool(self.previous) and now_ms < self.previous_until_ms


def new_token() -> str:
    return "ifwh_" + token_hex(32)


def namespace_in(source_id: str) -> bytes | None:
    found = _ID.fullmatch(source_id)
    return found[2].encode() if found else None


def no_source(source_id: str) -> ApiError:
    return not_found(f"there is no webhook source {source_id!r:.200}: check its id")


async def find(gateway: Gateway, source_id: str) -> WebhookSource:
    """Raises ApiError."""
    return (await _read(gateway, source_id))[0]


async def listing(gateway: Gateway) -> list[WebhookSource]:
    """The newest first."""
    rows = await system.scan(gateway, gateway.home(WEBHOOKS), _PREFIX)
    found = [WebhookSource(**json.loads(row.value)) for row in rows]
    return sorted(found, key=lambda each: -each.created_ms)


async def add(gateway: Gateway, source: WebhookSource) -> None:
    """Raises ApiError."""
    slot = gateway.home(WEBHOOKS)
    writes = SystemKeyChange(_CREATIONS, b""), _write(source)
    while True:
        guard = await system.get(gateway, slot, _CREATIONS)
        if len(await system.scan(gateway, slot, _PREFIX)) >= SOURCES_MAX:
            message = (
                f"the environment has reached its limit of {SOURCES_MAX} webhook sources: delete "
                "one"
            )
            raise ApiError("failed_precondition", message)
        if await _commit(gateway, {_CREATIONS: guard.version if guard else 0}, *writes):
            return


async def change(
    gateway: Gateway, request: Message, edit: Callable[[WebhookSource], WebhookSource]
) -> WebhookSource:
    """Edits the source `id`, unless it has changed since `expected_updated_at`. Raises ApiError."""
    while True:
        old, version = await _read(gateway, request.get("id", ""))
        if request.get("expected_updated_at", old.updated_ms) != old.updated_ms:
            message = f"the webhook source was changed at {time_text(old.updated_ms)}"
            raise ApiError("aborted", f"{message}: read it again, and then repeat the change")
        new = edit(old)
        if new == old:
            return old
        # Two changes never share a time, whatever the clocks of their nodes say.
        new = new._replace(updated_ms=max(gateway.now_ms(), old.updated_ms + 1))
        if await _commit(gateway, {_key(new): version}, _write(new)):
            return new


async def remove(gateway: Gateway, source_id: str) -> None:
    """Raises ApiError."""
    await _commit(gateway, {}, SystemKeyChange(_key(await find(gateway, source_id)), None))


async def seal(gateway: Gateway, source: WebhookSource, secret: str) -> str:
    """Raises ApiError."""
    if len(secret.encode()) > SECRET_BYTES_MAX:
        raise invalid(
            f"verify_secret has {len(secret.encode())} bytes: at most {SECRET_BYTES_MAX} are "
            "allowed"
        )
    body = SecretEncrypt(ENGINE, _sealed_name(gateway, source), secret.encode())
    sealed: SecretBytes = await gateway.ask(body, gateway.home(WEBHOOKS))
    return b64encode(sealed.data).decode()


async def unseal(gateway: Gateway, source: WebhookSource, sealed: str) -> bytes | None:
    """None if the node lacks the key."""
    body = SecretDecrypt(ENGINE, _sealed_name(gateway, source), b64decode(sealed))
    try:
        secret: SecretBytes = await gateway.ask(body, gateway.home(WEBHOOKS))
    except GenericServerError:
        return None
    return secret.data


def unreadable_secret() -> ApiError:
    return ApiError(
        "unavailable",
        "the node cannot decrypt the webhook source's signing secret: start it with the "
        "--encryption-key-file that encrypted the secret, or set the secret again with "
        "RotateWebhookSecret",
    )


def _sealed_name(gateway: Gateway, source: WebhookSource) -> bytes:
    """A digest, as an id may be longer than a secret's name."""
    return b"webhook/" + _digest(source.id_in(gateway)).encode()


def _digest(text: str) -> str:
    return sha256(text.encode()).hexdigest()


def _key(source: WebhookSource) -> bytes:
    return _PREFIX + source.key.encode()


def _write(source: WebhookSource) -> SystemKeyChange:
    return SystemKeyChange(_key(source), dump(source._asdict()))


async def _read(gateway: Gateway, source_id: str) -> tuple[WebhookSource, int]:
    if not source_id:
        raise invalid("the webhook source id is required")
    found = _ID.fullmatch(source_id)
    if found and found[2].encode() == gateway.namespace:
        row = await system.get(gateway, gateway.home(WEBHOOKS), _PREFIX + found[1].encode())
        if row is not None:
            return WebhookSource(**json.loads(row.value)), row.version
    raise no_source(source_id)


async def _commit(gateway: Gateway, expected: dict[bytes, int], *writes: SystemKeyChange) -> bool:
    try:
        await system.commit(gateway, gateway.home(WEBHOOKS), expected, writes)
    except ConflictError as error:
        if error.reason is not Reason.CAS_MISMATCH:
            raise
        return False
    return True

"""How a provider signs and names its posts, and the check of one post."""

import hmac
import re
from base64 import b64decode, b64encode
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from flo.exceptions import ValidationError
from flo.functions._sourcing.webhook_posts import HEADER_NAME, WebhookRequest, check_path

TEXT_BYTES_MAX = 255
SECRET_BYTES_MAX = 4096
MISMATCH = "signature mismatch"

_ALGORITHMS = ("hmac-sha256", "hmac-sha1")
_ENCODINGS = ("hex", "base64")
_PLACE = re.compile(r"(\{\w*\})")
_PLACES = ("{body}", "{ts}", "{id}")
_UNIX_TIME = re.compile(r"[0-9]{1,10}|([0-9]{13})")


class SignatureScheme(NamedTuple):
    """The fields of the message `WebhookVerifyConfig`."""

    signature_header: str = ""
    entry_separator: str = ""
    kv_delimiter: str = ""
    signature_key: str = ""
    timestamp_header: str = ""
    timestamp_key: str = ""
    signing_template: str = "{body}"
    encoding: str = "hex"
    algorithm: str = "hmac-sha256"
    tolerance_seconds: int = 0
    event_name_path: str = ""
    dedup_id_path: str = ""

    @classmethod
    def checked(cls, config: Mapping[str, Any]) -> "SignatureScheme":
        """Raises ValidationError."""
        for name, value in config.items():
            if isinstance(value, str) and len(value.encode()) > TEXT_BYTES_MAX:
                raise ValidationError(
                    f"{name} has {len(value.encode())} bytes: at most {TEXT_BYTES_MAX} are allowed"
                )
        scheme = cls(**{name: value for name, value in config.items() if value})
        algorithm = "hmac-" + scheme.algorithm.lower().removeprefix("hmac-")
        if algorithm not in _ALGORITHMS:
            raise ValidationError(
                f"unsupported signature algorithm {scheme.algorithm!r}: expected "
                f"{' or '.join(_ALGORITHMS)}"
            )
        if scheme.encoding not in _ENCODINGS:
            raise ValidationError(
                f"invalid encoding {scheme.encoding!r}: expected {' or '.join(_ENCODINGS)}"
            )
        for header in (scheme.signature_header, scheme.timestamp_header):
            if header and not re.fullmatch(HEADER_NAME, header):
                raise ValidationError(
                    f"{header!r} is not a valid header name: expected a name such as X-Signature"
                )
        if scheme.kv_delimiter and scheme.kv_delimiter == scheme.entry_separator:
            raise ValidationError("kv_delimiter must not be the same as entry_separator")
        check_path("event_name_path", scheme.event_name_path)
        check_path("dedup_id_path", scheme.dedup_id_path)
        _check_template(scheme)
        return scheme._replace(algorithm=algorithm)

    def type_of(self, post: WebhookRequest) -> str:
        """An event's name has no spaces, and GitLab's types have."""
        return "_".join(post.text_at(self.event_name_path or "body:type").split())

    def id_of(self, post: WebhookRequest) -> str:
        if self.dedup_id_path:
            return post.text_at(self.dedup_id_path)
        return post.text_at("body:id") or post.text_at("body:event_id")

    def signatures_of(self, post: WebhookRequest) -> list[str]:
        if self.kv_delimiter:
            return self._entries(post, self.signature_key)
        label = self.algorithm.removeprefix("hmac-") + "="
        return [each.removeprefix(label) for each in self._parts(post)]

    def timestamp_of(self, post: WebhookRequest) -> str:
        if self.timestamp_header:
            return post.text_at(f"header:{self.timestamp_header}")
        return next(iter(self._entries(post, self.timestamp_key)), "") if self.timestamp_key else ""

    def signed_text(self, post: WebhookRequest) -> bytes:
        values = post.body, self.timestamp_of(post).encode(), self.id_of(post).encode()
        places = dict(zip(_PLACES, values, strict=True))
        parts = _PLACE.split(self.signing_template)
        return b"".join(places.get(part, part.encode()) for part in parts)

    def computed(self, post: WebhookRequest, secret: bytes) -> list[str]:
        """The signatures that hold. Standard Webhooks decodes its secret, with or without prefix
        and padding; others do not."""
        keys, key = [secret], secret.removeprefix(b"whsec_")
        if self.encoding == "base64" and (key != secret or "{id}" in self.signing_template):
            with suppress(ValueError):
                keys.insert(0, b64decode(key + b"=" * (-len(key) % 4), validate=True) or secret)
        text, name = self.signed_text(post), self.algorithm.removeprefix("hmac-")
        digests = [hmac.digest(key, text, name) for key in keys]
        return [e.hex() if self.encoding == "hex" else b64encode(e).decode() for e in digests]

    def signed(self, post: WebhookRequest, secret: bytes, now_ms: int) -> dict[str, str]:
        """The post's headers with a timestamp and a signature, as its provider would send them."""
        headers, name, stamp = dict(post.headers), self.signature_header.lower(), now_ms // 1000
        entries = [f"{self.timestamp_key}{self.kv_delimiter}{stamp}"] if self.timestamp_key else []
        if self.timestamp_header:
            headers.setdefault(self.timestamp_header.lower(), str(stamp))
        headers[name] = "".join(entries)
        signature = self.computed(post._replace(headers=headers), secret)[0]
        entries.append(f"{self.signature_key}{self.kv_delimiter}{signature}")
        return headers | {name: self.entry_separator.join(entries)}

    def objection(self, post: WebhookRequest, secret: bytes, now_ms: int) -> str | None:
        """Why the post is not signed with this secret, if so."""
        presented, stamp = self.signatures_of(post), self.timestamp_of(post)
        if not presented:
            return f"the header {self.signature_header} has no signature"
        if "{ts}" in self.signing_template and not stamp:
            return f"the header {self.timestamp_header or self.signature_header} has no timestamp"
        if "{id}" in self.signing_template and not self.id_of(post):
            return f"the request has no id at {self.dedup_id_path or 'body:id'}"
        given = [(each.lower() if self.encoding == "hex" else each).encode() for each in presented]
        right = [each.encode() for each in self.computed(post, secret)]
        if not any(hmac.compare_digest(one, other) for one in right for other in given):
            return MISMATCH
        return self._lateness(stamp, now_ms) if self.tolerance_seconds else None

    def _lateness(self, stamp: str, now_ms: int) -> str | None:
        found = _UNIX_TIME.fullmatch(stamp)
        if found is None:
            return f"the timestamp {stamp!r:.40} is not a Unix time"
        off_s = abs(now_ms - int(stamp) * (1 if found[1] else 1000)) // 1000
        if off_s > self.tolerance_seconds:
            return f"the timestamp is {off_s} s off: the tolerance is {self.tolerance_seconds} s"
        return None

    def _parts(self, post: WebhookRequest) -> list[str]:
        header = post.text_at(f"header:{self.signature_header}")
        parts = header.split(self.entry_separator) if self.entry_separator else [header]
        return [each.strip() for each in parts if each.strip()]

    def _entries(self, post: WebhookRequest, key: str) -> list[str]:
        """The values with this key; all, without one."""
        pairs = [each.partition(self.kv_delimiter) for each in self._parts(post)]
        return [value.strip() for name, _, value in pairs if value and key in ("", name.strip())]


def _check_template(scheme: SignatureScheme) -> None:
    places = _PLACE.findall(scheme.signing_template)
    if "{body}" not in places or len(set(places) & set(_PLACES)) < len(places):
        raise ValidationError(
            f"invalid signing_template {scheme.signing_template!r}: it needs {{body}}, and may "
            f"contain {{ts}} and {{id}}, each once"
        )
    if scheme.timestamp_key and not scheme.kv_delimiter:
        raise ValidationError('timestamp_key needs a kv_delimiter, such as "="')
    if "{ts}" in places and not (scheme.timestamp_header or scheme.timestamp_key):
        raise ValidationError(
            "signing_template contains {ts}: set timestamp_header or timestamp_key"
        )
    if scheme.tolerance_seconds < 0:
        raise ValidationError(
            f"invalid tolerance_seconds {scheme.tolerance_seconds}: expected a positive number, "
            "or 0 to disable the check"
        )
    if scheme.tolerance_seconds and "{ts}" not in places:
        raise ValidationError(
            "tolerance_seconds needs {ts} in signing_template, as anybody can change a timestamp"
            " that is not signed"
        )

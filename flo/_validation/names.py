"""Encodes and checks namespaces and keys before they are sent."""

from typing import cast

from flo.exceptions import KeyTooLargeError, NamespaceTooLargeError, ValidationError
from flo.wire.limits import KEY_WITH_NAMESPACE_BYTES_MAX, NAMESPACE_BYTES_MAX


def encode_namespace(namespace: str) -> bytes:
    """Encodes a namespace; an empty one is the server's default."""
    encoded = encode_text(namespace, "namespace")
    if len(encoded) > NAMESPACE_BYTES_MAX:
        raise NamespaceTooLargeError(
            f"namespace of {len(encoded)} bytes: at most {NAMESPACE_BYTES_MAX} allowed"
        )
    if b"\x00" in encoded:
        raise ValidationError("namespace contains a NUL byte")
    return encoded or b"default"


def encode_text(text: str, what: str) -> bytes:
    """Encodes text as UTF-8."""
    try:
        return text.encode()
    except UnicodeEncodeError as error:
        raise _no_text(what, text, error) from error
    except AttributeError:
        raise ValidationError(f"{what} of {text!r}: expected a str") from None


def encode_key(namespace: bytes, key: str | bytes, what: str = "key") -> bytes:
    """Encodes a key. Text becomes UTF-8; keys that a scan has decoded get their original bytes
    back.

    `what` names the argument in errors, as queue names follow the same rules.
    """
    room = KEY_WITH_NAMESPACE_BYTES_MAX - len(namespace)
    if type(key) is str and key.isascii() and 0 < len(key) <= room and "\x00" not in key:
        return key.encode()
    encoded = encode_prefix(namespace, key, what)
    if not encoded:
        raise ValidationError(f"{what} is empty")
    return encoded


def encode_prefix(namespace: bytes, prefix: str | bytes, what: str = "key") -> bytes:
    """Encodes the prefix of a key, which may be empty."""
    try:
        encoded = prefix.encode("utf-8", "surrogateescape") if isinstance(prefix, str) else prefix
    except UnicodeEncodeError as error:
        raise _no_text(what, cast(str, prefix), error) from error
    if not isinstance(encoded, bytes | bytearray):
        raise ValidationError(f"{what} of {prefix!r}: expected a str")
    if len(encoded) + len(namespace) > KEY_WITH_NAMESPACE_BYTES_MAX:
        most = KEY_WITH_NAMESPACE_BYTES_MAX - len(namespace)
        raise KeyTooLargeError(
            f"{what} of {len(encoded)} bytes: at most {most} allowed in this namespace"
        )
    if 0 in encoded:
        raise ValidationError(f"{what} contains a NUL byte")
    return encoded


def decode_key(key: bytes) -> str:
    """Decodes a key. `encode_key` restores bytes that are not UTF-8."""
    return key.decode("utf-8", "surrogateescape")


def _no_text(what: str, text: str, error: UnicodeEncodeError) -> ValidationError:
    return ValidationError(f"{what} {text!r} is not valid text: {error.reason}")

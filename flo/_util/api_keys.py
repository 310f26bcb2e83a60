"""The forms of API keys, which clients and nodes share."""

import hashlib
import hmac
import os
import re
from base64 import b32encode

from flo._util.key_files import offered_secrets

KEY_PREFIX = "flo_"
ROOT_PREFIX = "flo_root_"
"""Begins a key that is derived from a cluster's secret."""

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
_FORM = re.compile(r"flo_(root_)?[a-z2-7]{52}")


def new_key() -> str:
    """256 random bits, in characters that need no quoting in a URL or a shell."""
    return KEY_PREFIX + _text(os.urandom(32))


def looks_like_key(text: str) -> bool:
    """Whether a text that was given for something else has the form of a key."""
    return _FORM.fullmatch(text.strip()) is not None


def root_key(secret: bytes) -> str:
    """The key with all permissions that follows from one of `secret_lines`."""
    return ROOT_PREFIX + _text(hmac.digest(secret, b"flo root key", "sha256"))


def digest_of(key: bytes) -> bytes:
    """What a cluster stores of a key. Keys are random, so a slow hash would protect nothing."""
    return hashlib.sha256(key).digest()


class RootKey(str):
    """The key of a secret file. A client presents `legacy` to a node that refuses it."""

    __slots__ = ("legacy",)
    legacy: list[str]


def root_key_of_file(content: bytes) -> RootKey:
    first, *others = map(root_key, offered_secrets(content))
    key = RootKey(first)
    key.legacy = others
    return key


def name_problem(name: str) -> str | None:
    """Why a key cannot have this name; None if it can."""
    if _NAME.fullmatch(name):
        return None
    return (
        f"{name[:80]!r} is not a valid API key name: use up to 64 letters, digits, dots, dashes "
        "and underscores, and begin with a letter or digit"
    )


def _text(bits: bytes) -> str:
    return b32encode(bits).decode().rstrip("=").lower()

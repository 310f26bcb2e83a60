"""Requests to encrypt and decrypt the secrets of functions. The node that gets one answers it, and
stores nothing: the client keeps a *sealed* value as a system key."""

from __future__ import annotations

from typing import Final, NamedTuple

SECRET_BYTES_MAX: Final = 64 << 10
SECRET_NAME_BYTES_MAX: Final = 128
SECRETS: Final = b"@secrets"
"""The home of the secrets of a namespace, and in `ENGINE` that of the wrapped keys."""


class SecretEncrypt(NamedTuple):
    namespace: bytes
    name: bytes
    value: bytes


class SecretDecrypt(NamedTuple):
    """A value opens only under the namespace and name for which it was sealed."""

    namespace: bytes
    name: bytes
    sealed: bytes


class SecretBytes(NamedTuple):
    data: bytes

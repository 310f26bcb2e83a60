"""The keys with which a node encrypts the secrets of functions.

The *current* key is derived from the first key of `encryption_key`, else from the cluster's first
secret, else it is a fixed one. The other lines, comments included, only open. A sealed value names
its key, and is never encrypted anew.

Releases up to 0.12.0 cannot derive the current key from a secret file with comments, or from a file
in UTF-16. They get it wrapped with a key that they do derive, and whose text includes the secret.

Releases before 0.8.0 derive their key from the whole secret file. While the cluster may have such
nodes, that key stays the current one, unless the file has changed since the last start.

The cluster's secret is gone when the operator has replaced it, so `keyring.json` in the data
directory has the key that was derived from it. A key in this file that is no longer current is
*retired*. It leaves the file once the partitions have it *wrapped*: sealed with the current key.
So a key opens what its predecessors have sealed, but not the other way round.
"""

import hmac
import os
from codecs import BOM_UTF8
from collections.abc import Callable, Iterable
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, cast

from cluster.storage.sealed_files import DataDirectoryError, read_sealed, write_sealed
from flo._util.key_files import accepted_secrets, key_lines, legacy_key_lines, legacy_secret_lines
from flo._util.system import sync_file

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

FILE = "keyring.json"

_FORM = b"\x01"
_HEAD_BYTES, _NONCE_BYTES, _TAG_BYTES = 9, 12, 16
"""A sealed value is a head (its form and the id of its key), a nonce, the data and a tag."""
_NO_NAMESPACE = b""
"""That of wrapped keys. No request has it, so no client can have one opened."""


def _derived(text: bytes) -> bytes:
    return hmac.digest(b"flo secrets of functions", text, "sha256")


def _head_of(key: bytes) -> bytes:
    return _FORM + hmac.digest(key, b"id", "sha256")[: _HEAD_BYTES - 1]


def _bound(head: bytes, namespace: bytes, name: bytes) -> bytes:
    return head + len(namespace).to_bytes(2) + namespace + name


def _legacy_key(secret: bytes, encryption_key: bytes) -> bytes:
    """A key that releases up to 0.12.0 know, and that nobody can derive without the current one."""
    if not encryption_key:
        return _derived(legacy_secret_lines(secret)[0])
    key, lines = key_lines(encryption_key)[0], legacy_key_lines(encryption_key)
    in_utf_16 = (line for line in lines if b"\0" in line and key in line.replace(b"\0", b""))
    return _derived(next(in_utf_16, key))


_DEVELOPMENT = _derived(b"")


class Keyring:
    def __init__(self, secret: bytes | None = None, encryption_key: bytes | None = None) -> None:
        lines = key_lines(encryption_key or b"") + legacy_key_lines(encryption_key or b"")
        given = [_derived(line) for line in lines]
        # A byte order mark counts as a part of the first line, and stays when lines are swapped.
        bare = [line.removeprefix(BOM_UTF8) for line in lines]
        given += [_derived(mark + line) for line in bare for mark in (b"", BOM_UTF8)]
        of_cluster = (
            [_derived(each) for each in (*accepted_secrets(secret), secret)] if secret else []
        )
        keys = [*given, *of_cluster, _DEVELOPMENT]
        self._first = keys[0]
        self._of_whole_file = of_cluster[-1] if of_cluster and not given else self._first
        self._uses_whole_file: Callable[[], bool] = lambda: False
        self._keys = {_head_of(key): key for key in keys}
        # Never a later line: if it is the next secret, it must not be wrapped with this one.
        self._to_keep = [] if given else of_cluster[:1]
        self._path: Path | None = None
        self.retired: list[bytes] = []
        """Empty while the current key is the fixed one, which would give them away."""
        legacy = _legacy_key(secret or b"", encryption_key or b"")
        self.for_legacy_nodes = None if legacy == self._first else _wrap(self._first, legacy)
        """The current key as `wrap` gives it, until it is stored: that must precede a seal."""

    @property
    def _current(self) -> bytes:
        return self._of_whole_file if self._uses_whole_file() else self._first

    def keep_in(self, directory: Path, may_be_mixed: Callable[[], bool] = lambda: False) -> None:
        """Reads the file, and adds the current key if need be. Raises DataDirectoryError.

        `may_be_mixed` tells whether nodes of releases before 0.8.0 can still take part.
        """
        path = self._path = directory / FILE
        kept = _read(path) if path.exists() else []
        whole = self._of_whole_file
        if whole != self._first and may_be_mixed() and (whole in kept or not kept):
            self._uses_whole_file = may_be_mixed
            self._to_keep.append(whole)
        missing = [key for key in self._to_keep if key not in kept]
        if missing:
            _write(path, [*kept, *missing])
        self._keys |= {_head_of(key): key for key in kept}
        if self._first != _DEVELOPMENT:
            self.retired = [key for key in kept if key not in (self._first, *self._to_keep)]

    def drop_retired(self) -> None:
        """Removes them from the file. Blocks; raises DataDirectoryError."""
        assert self._path is not None
        _write(self._path, self._to_keep)

    def seal(self, namespace: bytes, name: bytes, value: bytes) -> bytes:
        return _seal(self._current, namespace, name, value)

    def lacks_key_of(self, sealed: bytes) -> bool:
        return _is_whole(sealed) and sealed[:_HEAD_BYTES] not in self._keys

    def open(self, namespace: bytes, name: bytes, sealed: bytes) -> bytes | None:
        """None without its key, or if it was changed or sealed under another name."""
        head, rest = sealed[:_HEAD_BYTES], sealed[_HEAD_BYTES:]
        if not _is_whole(sealed) or head not in self._keys:
            return None
        nonce, data = rest[:_NONCE_BYTES], rest[_NONCE_BYTES:]
        cipher, invalid_tag = load_cipher()
        try:
            return cipher(self._keys[head]).decrypt(nonce, data, _bound(head, namespace, name))
        except invalid_tag:
            return None

    def wrap(self, key: bytes) -> tuple[bytes, bytes]:
        """A name for this pair of keys, and the wrapped key."""
        return _wrap(key, self._current)

    def learn(self, wrapped: Iterable[bytes]) -> None:
        """Adds the keys that the known ones lead to, in memory."""
        by_head: dict[bytes, list[bytes]] = {}
        for each in wrapped:
            by_head.setdefault(each[:_HEAD_BYTES], []).append(each)
        heads = list(self._keys)
        while heads:
            for each in by_head.pop(heads.pop(), ()):
                key = self.open(_NO_NAMESPACE, b"", each)
                if key is not None and len(key) == len(self._current):
                    self._keys[_head_of(key)] = key
                    heads.append(_head_of(key))


@cache
def load_cipher() -> "tuple[type[AESGCM], type[Exception]]":
    """AES-GCM and its error. The library takes 6 MiB, which most lone nodes never need."""
    from cryptography.exceptions import InvalidTag
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    return AESGCM, InvalidTag


def _seal(key: bytes, namespace: bytes, name: bytes, value: bytes) -> bytes:
    head, nonce = _head_of(key), os.urandom(_NONCE_BYTES)
    cipher, _ = load_cipher()
    return head + nonce + cipher(key).encrypt(nonce, value, _bound(head, namespace, name))


def _wrap(key: bytes, outer: bytes) -> tuple[bytes, bytes]:
    name = b"/".join(_head_of(each)[1:].hex().encode() for each in (key, outer))
    return name, _seal(outer, _NO_NAMESPACE, b"", key)


def _is_whole(sealed: bytes) -> bool:
    return sealed.startswith(_FORM) and len(sealed) >= _HEAD_BYTES + _NONCE_BYTES + _TAG_BYTES


def _read(path: Path) -> list[bytes]:
    try:
        return [bytes.fromhex(key) for key in cast("list[str]", read_sealed(path)["keys"])]
    except DataDirectoryError as error:
        raise DataDirectoryError(
            f"{path} is damaged or cannot be read: copy it from another node, or delete it. If "
            "the cluster secret has changed, this file may hold the only key that decrypts "
            "function secrets"
        ) from error


def _write(path: Path, keys: list[bytes]) -> None:
    if keys:
        write_sealed(path, {"keys": [key.hex() for key in keys]}, sync_file, mode=0o600)
        return
    try:
        # A crash may have left the second one.
        for each in (path, path.with_name(f"{FILE}.tmp")):
            each.unlink(missing_ok=True)
    except OSError as error:
        raise DataDirectoryError(f"cannot delete {path}: {error.strerror}") from error

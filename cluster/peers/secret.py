"""The cluster secret: a file of text that all nodes of a cluster share, a secret in each line."""

import logging
import os
import secrets
from hashlib import blake2b
from pathlib import Path

from cluster.errors import ConfigError
from flo._util.key_files import (
    FILE_BYTES_MAX,
    SECRET_LENGTH_MIN,
    are_keys,
    key_lines,
    legacy_key_lines,
    offered_secrets,
    read_lines,
    secret_lines,
)
from flo._util.system import sync_file

_CLUSTER_SECRET = "cluster secret"
_OTHERS_MAY_READ = 0o044

_log = logging.getLogger(__name__)


class SecretError(Exception):
    """The secret file is unusable; the message gives the reason and a remedy."""


def load_secret(path: Path, what: str = _CLUSTER_SECRET) -> bytes:
    """The secret in `path`, without surrounding white space: at least 32 bytes of text.

    Warns when other users may read the file. Raises SecretError.
    """
    try:
        with path.open("rb") as file:
            mode = os.fstat(file.fileno()).st_mode
            secret = file.read(FILE_BYTES_MAX + 1).strip()
    except OSError as error:
        raise SecretError(f"cannot read the {what} {path}: {error.strerror}") from error
    if len(secret) > FILE_BYTES_MAX:
        raise SecretError(f"the {what} {path} is longer than {FILE_BYTES_MAX} bytes")
    if len(secret) < SECRET_LENGTH_MIN:
        raise SecretError(
            f"the {what} {path} has {len(secret)} bytes, at least {SECRET_LENGTH_MIN} are "
            "needed: create one with `openssl rand -hex 32`"
        )
    if problem := _problem(secret, is_cluster_secret=what == _CLUSTER_SECRET):
        _log.warning("the %s %s: %s", what, path, problem)
    # A warning only: container platforms mount secrets readable for all users of the container.
    if mode & _OTHERS_MAY_READ:
        _log.warning("other users may read the %s %s: chmod 600 it", what, path)
    return secret


def _problem(content: bytes, *, is_cluster_secret: bool) -> str:
    """What is probably not read as its author has meant it; empty if nothing is."""
    values = read_lines(content).values
    used = secret_lines(content) if is_cluster_secret else key_lines(content)
    if not are_keys([b"".join(values)]) and are_keys(used):
        return (
            f"the file has fewer than {SECRET_LENGTH_MIN} characters outside of comments, so "
            "lines that begin with # count as secret: if they can be guessed, change to a secret "
            "from `openssl rand -hex 32`"
        )
    if len(values) > 1 == len(used):
        return (
            "the file's lines count as one secret, because one of them has spaces, begins with "
            f"----- or has fewer than {SECRET_LENGTH_MIN} bytes: join them into one line before "
            "you add another secret"
        )
    if len(values) > 1 and any(line.startswith((b"// ", b"; ", b"--")) for line in values):
        return (
            "a line that begins with //, ; or -- counts as a secret of its own, as only # begins a"
            " comment: if it can be guessed, replace it like a secret that has leaked"
        )
    return ""


def has_legacy_secret(secret: bytes | None) -> bool:
    """Whether releases up to 0.12.0 take another secret from this file."""
    return secret is not None and len(offered_secrets(secret)) > 1


def has_legacy_key(encryption_key: bytes | None) -> bool:
    """Whether releases up to 0.12.0 may have encrypted with a first line that is not the key."""
    first = legacy_key_lines(encryption_key or b"")[:1]
    return are_keys(first) and first != key_lines(encryption_key or b"")[:1]


def create_secret_file(path: Path) -> None:
    """Write 32 random bytes as hex to a new file that only its owner may read, synced.

    Raises SecretError, also when the file exists: a secret is never overwritten.
    """
    try:
        fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        with os.fdopen(fd, "w", encoding="ascii") as file:
            file.write(secrets.token_hex(32) + "\n")
            file.flush()
            sync_file(file.fileno())
    except OSError as error:
        raise SecretError(f"cannot create the cluster secret {path}: {error.strerror}") from error


def secret_fingerprint(secret: bytes | None) -> str:
    """A hash that identifies a secret without revealing it; empty without a secret."""
    if secret is None:
        return ""
    if has_legacy_secret(secret):
        secret = b"\n".join(read_lines(secret).values)
    return blake2b(secret, digest_size=8, person=b"flo secret name").hexdigest()


def checked_key(given: object) -> bytes | None:
    """The `encryption_key` of a node. Raises ConfigError."""
    key = given.encode() if isinstance(given, str) else given
    if key is None:
        return None
    if isinstance(key, bytes) and are_keys(key_lines(key)):
        return key
    raise ConfigError(
        f"each line of the encryption key needs at least {SECRET_LENGTH_MIN} bytes: create one with"
        " `openssl rand -hex 32`, and begin comments with #",
        "encryption_key_file",
    )

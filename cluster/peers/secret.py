"""The cluster secret: a file of text that all nodes of a cluster share, a secret in each line."""

import logging
import os
import secrets
from hashlib import blake2b
from pathlib import Path

from cluster.errors import ConfigError
from flo._keys import SECRET_LENGTH_MIN, secret_lines

_CLUSTER_SECRET = "cluster secret"
_FILE_BYTES_MAX = 4096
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
            secret = file.read(_FILE_BYTES_MAX + 1).strip()
    except OSError as error:
        raise SecretError(f"cannot read the {what} {path}: {error.strerror}") from error
    if len(secret) > _FILE_BYTES_MAX:
        raise SecretError(f"the {what} {path} is longer than {_FILE_BYTES_MAX} bytes")
    if len(secret) < SECRET_LENGTH_MIN:
        raise SecretError(
            f"the {what} {path} has {len(secret)} bytes, at least {SECRET_LENGTH_MIN} are "
            "needed: create one with `openssl rand -hex 32`"
        )
    if what == _CLUSTER_SECRET and len(secret.splitlines()) > 1 == len(secret_lines(secret)):
        _log.warning(
            "the lines of the %s %s count as one secret, because one of them is a comment or has"
            " fewer than %d bytes: join them into one line before you add another secret",
            what,
            path,
            SECRET_LENGTH_MIN,
        )
    # A warning only: container platforms mount secrets readable for all users of the container.
    if mode & _OTHERS_MAY_READ:
        _log.warning("other users may read the %s %s: chmod 600 it", what, path)
    return secret


def create_secret_file(path: Path) -> None:
    """Write 32 random bytes as hex to a new file that only its owner may read, synced.

    Raises SecretError, also when the file exists: a secret is never overwritten.
    """
    try:
        fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        with os.fdopen(fd, "w", encoding="ascii") as file:
            file.write(secrets.token_hex(32) + "\n")
            file.flush()
            os.fsync(file.fileno())
    except OSError as error:
        raise SecretError(f"cannot create the cluster secret {path}: {error.strerror}") from error


def secret_fingerprint(secret: bytes | None) -> str:
    """A hash that identifies a secret without revealing it; empty without a secret."""
    if secret is None:
        return ""
    return blake2b(secret, digest_size=8, person=b"flo secret name").hexdigest()


def key_lines(encryption_key: bytes) -> list[bytes]:
    return [line.strip() for line in encryption_key.splitlines() if line.strip()]


def checked_key(given: object) -> bytes | None:
    """The `encryption_key` of a node. Raises ConfigError."""
    key = given.encode() if isinstance(given, str) else given
    if key is None:
        return None
    if isinstance(key, bytes) and min(map(len, key_lines(key)), default=0) >= SECRET_LENGTH_MIN:
        return key
    raise ConfigError(
        f"each line of the encryption key needs at least {SECRET_LENGTH_MIN} bytes: create one with"
        " `openssl rand -hex 32`",
        "encryption_key_file",
    )

"""Reads the files of API keys, cluster secrets and encryption keys.

Releases up to 0.12.0 know neither comments nor UTF-16 in a node's files. What they make of a file
is called *legacy* here: their nodes authenticate with it, and their data is encrypted with it.
"""

from codecs import BOM_UTF8, BOM_UTF16_BE, BOM_UTF16_LE
from typing import NamedTuple

SECRET_LENGTH_MIN = 32
FILE_BYTES_MAX = 4096


class KeyFileContents(NamedTuple):
    values: list[bytes]
    comments: list[bytes]


def read_lines(content: bytes) -> KeyFileContents:
    """The lines that are not blank, without byte order marks and surrounding white space."""
    if content.startswith((BOM_UTF16_LE, BOM_UTF16_BE)) and b"\0" in content:
        # Stripping the content as bytes may have cut its last line break in half.
        content = content.decode("utf-16", "ignore").encode()
    lines = KeyFileContents([], [])
    for line in _bare_lines(content):
        (lines.comments if line.startswith(b"#") else lines.values).append(line)
    return lines


def secret_lines(content: bytes) -> list[bytes]:
    """The secrets in a secret file; the first one is used.

    The comments of a file that has no secret without them are a part of its secret.
    """
    values, legacy = read_lines(content).values, legacy_secret_lines(content)
    if len(legacy) == 1 and any(b" " in line for line in values):
        # It may be the rest of a comment, which must not become a secret of its own.
        values = [b"".join(values)]
    return _secrets(values) or legacy


def legacy_secret_lines(content: bytes) -> list[bytes]:
    """A comment is joined with all other lines, so guessing it reveals none of these."""
    return _secrets(_bare_lines(content)) or [content]


def accepted_secrets(content: bytes) -> list[bytes]:
    """All that authenticate a peer or a command, beginning with the one that is used."""
    return list(dict.fromkeys(secret_lines(content) + legacy_secret_lines(content)))


def offered_secrets(content: bytes) -> list[bytes]:
    """What a peer or a command tries in turn: the secret, then the legacy one if it differs."""
    return list(dict.fromkeys([secret_lines(content)[0], legacy_secret_lines(content)[0]]))


def key_lines(content: bytes) -> list[bytes]:
    """The keys in the file of an encryption key; the first one encrypts.

    If all lines begin with `#`, they are the keys.
    """
    keys, legacy = read_lines(content).values, legacy_key_lines(content)
    if not keys or (are_keys(legacy) and not are_keys(keys)):
        return legacy
    # A byte order mark directly before the first key is a part of it.
    return [legacy[0], *keys[1:]] if legacy[0] == BOM_UTF8 + keys[0] else keys


def legacy_key_lines(content: bytes) -> list[bytes]:
    return [line.strip() for line in content.splitlines() if line.strip()]


def are_keys(lines: list[bytes]) -> bool:
    return min(map(len, lines), default=0) >= SECRET_LENGTH_MIN


def _bare_lines(content: bytes) -> list[bytes]:
    stripped = (line.removeprefix(BOM_UTF8).strip() for line in content.splitlines())
    return [line for line in stripped if line]


def _secrets(lines: list[bytes]) -> list[bytes]:
    """Joins the lines if one must be no secret by itself: a short line, as base64 wraps it, a
    comment, or the frame of a PEM file. Empty if they are too short even then."""
    if not are_keys(lines) or any(line.startswith((b"#", b"-----")) for line in lines):
        lines = [b"".join(lines)]
    return lines if are_keys(lines) else []

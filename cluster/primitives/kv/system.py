"""System keys: what the server keeps for a namespace, such as its workers.

No request can name their namespace, as it begins with NUL, and listings and exports begin after
it. They keep no history. Only commits write them, so there are none below level 7.
"""

from typing import Final

_HEAD: Final = b"\x00y"


def system_namespace(namespace: bytes) -> bytes:
    return _HEAD + namespace


def is_system(full: bytes) -> bool:
    """Whether a full key is a system key."""
    return full[0] == 0 and full.startswith(_HEAD)

"""Names that users gave, as text for operators."""

from hashlib import blake2b
from typing import Final

_LENGTH_MAX: Final = 200
_CONTROLS: Final = {code: f"\\x{code:02x}" for code in (*range(32), 127)}


def text_of(name: bytes) -> str:
    """Different names stay different: a backslash is doubled, control characters and bytes that are
    not UTF-8 become `\\xff`, and a long name ends with its hash."""
    text = name.replace(b"\\", b"\\\\").decode(errors="backslashreplace").translate(_CONTROLS)
    if len(text) <= _LENGTH_MAX:
        return text
    return f"{text[:_LENGTH_MAX]}...{blake2b(name, digest_size=8).hexdigest()}"

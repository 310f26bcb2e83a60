"""Patterns for keys and topics, whose names are segments between dots.

A segment `*` stands for one segment, and a last segment `>` for one or more. A pattern with a `*`
beside other characters, such as `user-*`, knows no segments: there each `*` stands for any text.
"""

from flo.exceptions import ValidationError
from flo.functions._store.event_records import fits

_LENGTH_MAX = 512


class WildcardPattern:
    def __init__(self, text: str) -> None:
        """Raises ValidationError."""
        if not text.isprintable() or len(text.encode()) > _LENGTH_MAX:
            raise ValidationError(
                f"invalid pattern {text!r:.80}: expected at most {_LENGTH_MAX} bytes of printable "
                "text"
            )
        parts = text.split(".")
        if ">" in parts[:-1]:
            raise ValidationError(
                f"invalid pattern {text!r:.80}: > can only be last; use * for one segment"
            )
        self._is_open = parts[-1] == ">"
        self._parts = parts[:-1] if self._is_open else parts
        self._glob = ""
        fixed = text[:-1] if self._is_open else text
        if any("*" in part and part != "*" for part in parts):
            self._glob = fixed + "*" * self._is_open
        self.prefix = fixed.partition("*")[0]
        """Begins every name that fits."""

    def fits(self, name: str) -> bool:
        if not name.startswith(self.prefix):
            return False
        if self._glob:
            return fits(self._glob, name)
        parts = name.split(".", len(self._parts))
        return len(parts) == len(self._parts) + self._is_open and all(
            wanted in ("*", part) for wanted, part in zip(self._parts, parts, strict=False)
        )

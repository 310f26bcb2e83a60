"""Turns users' text, times, durations and sizes into text that is safe and short on a terminal."""

import logging
import re
import time
from datetime import datetime

_CONTROLS = re.compile("[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
"""With those that break a line or reverse its direction, and those that UTF-8 cannot encode."""
_UNITS = (("d", 86_400), ("h", 3600), ("m", 60), ("s", 1))


def escaped(text: str | bytes, keep: str = "") -> str:
    """The text with Python's escapes for invalid bytes, and for controls that are not in `keep`."""
    if isinstance(text, bytes):
        text = text.decode(errors="backslashreplace")
    return _CONTROLS.sub(lambda it: it[0] if it[0] in keep else ascii(it[0])[1:-1], text)


def escaped_json(text: str) -> str:
    """Equivalent JSON, with escapes for the controls that JSON allows inside strings."""
    return _CONTROLS.sub(lambda it: it[0] if it[0] in "\n\t" else f"\\u{ord(it[0]):04X}", text)


class EscapingFormatter(logging.Formatter):
    """Escapes controls and indents later lines, so that no name or error can pass for a record."""

    def format(self, record: logging.LogRecord) -> str:
        return escaped(super().format(record), keep="\n\t").replace("\n", "\n  ")


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def span(ms: int) -> str:
    """A duration in its two largest units, as options take it."""
    if ms < 1000:
        return f"{max(ms, 0)}ms"
    if ms < 10_000:
        return f"{ms // 100 / 10:g}s"
    parts: list[tuple[int, str]] = []
    left = ms // 1000
    for unit, seconds in _UNITS:
        amount, left = divmod(left, seconds)
        if amount or parts:
            parts.append((amount, unit))
    return "".join(f"{amount}{unit}" for amount, unit in parts[:2] if amount)


def relative(at_ms: int) -> str:
    ahead_ms = at_ms - now_ms()
    return f"in {span(ahead_ms)}" if ahead_ms > 0 else f"{span(-ahead_ms)} ago"


def moment(at_ms: int) -> str:
    """The local time, and how far it is from now."""
    local = datetime.fromtimestamp(at_ms // 1000).astimezone()
    return f"{local:%Y-%m-%d %H:%M:%S %Z} ({relative(at_ms)})"


def size(nbytes: int) -> str:
    return f"{nbytes / (1 << 20):,.1f} MiB" if nbytes >> 20 else f"{-(-nbytes // 1024)} KiB"

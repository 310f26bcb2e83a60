"""What arguments and options accept, beside plain numbers and bytes."""

from datetime import timedelta
from typing import Any, TypeAlias

Duration: TypeAlias = float | timedelta | str
"""A length of time: a number in the argument's unit (milliseconds if its name ends in `_ms`), a
`timedelta`, or text such as "5m", "250ms" or "1h30m". Where whole units are needed it is rounded,
but never down to 0.
"""

Payload: TypeAlias = bytes | bytearray | memoryview | str | dict[str, Any] | list[Any]
"""The data of a key, message or record. Bytes are stored unchanged, text as UTF-8, and a dict or
list as compact JSON. Reads always return bytes.
"""

"""What arguments and options accept, beside plain numbers and bytes."""

from datetime import timedelta
from typing import TypeAlias

Duration: TypeAlias = float | timedelta | str
"""A length of time: a number in the argument's unit (milliseconds if its name ends in `_ms`), a
`timedelta`, or text such as "5m", "250ms" or "1h30m". Where whole units are needed it is rounded,
but never down to 0.
"""

Payload: TypeAlias = object
"""The data of a key, message or record. Bytes are stored unchanged, and text as UTF-8. Whatever
else a function can store, such as a number, dict, dataclass or pydantic model, is stored as compact
JSON. Results have the bytes, and decode them with `text()`, `json()` and `into(Type)`.
"""

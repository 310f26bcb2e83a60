"""Calls as JSON objects, for the files in which histories are stored."""

import math
from typing import Any


def row_of(call: Any) -> dict[str, object]:
    """The fields of a dataclass with slots; an end that never came is null.

    `asdict` would take ten times as long, as it copies each value.
    """
    row = {name: getattr(call, name) for name in call.__slots__}
    return row | {"end": None} if row["end"] == math.inf else row

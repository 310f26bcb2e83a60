"""Positions as the scores of Redis. The map is a grid of 2^26 columns and rows, and a score has
their bits in turns. So each cell of a coarser grid is one range of scores.

The eastern and the northern edge of the map are a further column and row.
"""

from __future__ import annotations

from typing import Final, NamedTuple

LONGITUDE_MAX: Final = 180.0
LATITUDE_MAX: Final = 85.05112878
_SIDE: Final = 1 << 26
_CELLS_MAX: Final = 16
"""Of one search. More of them would fit the area better, but each is a scan."""
_DIGITS: Final = b"0123456789bcdefghjkmnpqrstuvwxyz"


class Position(NamedTuple):
    """In degrees."""

    longitude: float
    latitude: float


def score_at(position: Position) -> int:
    column = _index(position.longitude, LONGITUDE_MAX)
    return _interleaved(column, _index(position.latitude, LATITUDE_MAX))


def position_of(score: float) -> Position:
    """The middle of its cell. ZADD may have given a member any score."""
    digits = f"{int(score) if 0 <= score < 1 << 64 else 0:064b}"
    column, row = int(digits[::2], 2), int(digits[1::2], 2)
    return Position(_middle(column, LONGITUDE_MAX), _middle(row, LATITUDE_MAX))


def geohash(position: Position) -> bytes:
    """The usual text, whose grid reaches the poles. As in Redis, its eleventh digit is 0."""
    bits = _interleaved(_index(position.longitude, LONGITUDE_MAX), _index(position.latitude, 90.0))
    return bytes([_DIGITS[bits >> shift & 31] for shift in range(47, 0, -5)]) + b"0"


def ranges_around(middle: Position, across: float, along: float) -> list[tuple[int, int]]:
    """Ascending ranges of scores, without their ends, that have all positions within `across`
    degrees of longitude and `along` degrees of latitude."""
    west, east = middle.longitude - across, middle.longitude + across
    spans = [
        (_index(west + turn, LONGITUDE_MAX), _index(east + turn, LONGITUDE_MAX))
        for turn in (-360.0, 0.0, 360.0)  # The area may cross the date line.
        if west + turn <= LONGITUDE_MAX and east + turn >= -LONGITUDE_MAX
    ]
    south = _index(middle.latitude - along, LATITUDE_MAX)
    north = _index(middle.latitude + along, LATITUDE_MAX)
    shift = max(1, (north - south).bit_length() - 4)
    while True:
        columns = [range(first >> shift, (last >> shift) + 1) for first, last in spans]
        rows = range(south >> shift, (north >> shift) + 1)
        if sum(map(len, columns)) * len(rows) <= _CELLS_MAX:
            break
        shift += 1
    cells = {_interleaved(column, row) for each in columns for column in each for row in rows}
    firsts = sorted([cell for cell in cells if cell - 1 not in cells])
    ends = sorted([cell + 1 for cell in cells if cell + 1 not in cells])
    return [(first << 2 * shift, end << 2 * shift) for first, end in zip(firsts, ends, strict=True)]


def _index(degrees: float, most: float) -> int:
    return int((max(-most, min(degrees, most)) + most) / (2 * most) * _SIDE)


def _middle(index: int, most: float) -> float:
    low, high = index / _SIDE * (2 * most) - most, (index + 1) / _SIDE * (2 * most) - most
    return min((low + high) / 2, most)


def _interleaved(column: int, row: int) -> int:
    """Binary digits that are read in base 4 leave every other bit free."""
    return int(f"{column:b}", 4) << 1 | int(f"{row:b}", 4)

"""Distances in metres on the sphere that Redis takes for the earth, and the areas of a search."""

from __future__ import annotations

from math import pi, sqrt
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.primitives.redis.geo.cells import LATITUDE_MAX
from cluster.primitives.redis.geo.trigonometry import asin, cos, sin

if TYPE_CHECKING:
    from cluster.primitives.redis.geo.cells import Position

_RADIUS: Final = 6372797.560856
_DEGREE: Final = pi / 180
_MARGIN: Final = 1e-8
"""In radians, and far more than all rounding."""


class SearchCenter:
    """A position from which distances are measured."""

    __slots__ = ("_cosine", "_latitude", "_longitude")

    def __init__(self, position: Position) -> None:
        self._longitude = position.longitude * _DEGREE
        self._latitude = position.latitude * _DEGREE
        self._cosine = cos(self._latitude)

    def distance_to(self, position: Position) -> float:
        """By the haversine formula."""
        latitude = position.latitude * _DEGREE
        across = sin((position.longitude * _DEGREE - self._longitude) / 2)
        if not across:
            return _RADIUS * abs(latitude - self._latitude)
        along = sin((latitude - self._latitude) / 2)
        return _arc(along * along + self._cosine * cos(latitude) * across * across)

    def is_within(self, position: Position, width: float, height: float) -> bool:
        """Whether it is in a box around this one. The width is measured at its own latitude."""
        latitude = position.latitude * _DEGREE
        if _RADIUS * abs(latitude - self._latitude) > height / 2:
            return False
        across, cosine = sin((self._longitude - position.longitude * _DEGREE) / 2), cos(latitude)
        return _arc(cosine * cosine * across * across) <= width / 2


def _arc(haversine: float) -> float:
    return 2 * _RADIUS * asin(min(1.0, sqrt(haversine)))


class Circle(NamedTuple):
    radius: float

    def reach(self, latitude: float) -> tuple[float, float]:
        """Bounds in degrees of longitude and of latitude, if its middle has this latitude."""
        angle = self.radius / _RADIUS + _MARGIN
        if angle + abs(latitude) * _DEGREE >= pi / 2:  # It has a pole.
            return 180.0, angle / _DEGREE
        return asin(min(1.0, sin(angle) / cos(latitude * _DEGREE))) / _DEGREE, angle / _DEGREE

    def distance_in(self, middle: SearchCenter, position: Position) -> float | None:
        """From the middle; None for a position outside."""
        distance = middle.distance_to(position)
        return distance if distance <= self.radius else None


class Box(NamedTuple):
    width: float
    height: float

    def reach(self, latitude: float) -> tuple[float, float]:
        along = (self.height / 2 / _RADIUS + _MARGIN) / _DEGREE
        narrowest = cos(min(abs(latitude) + along, LATITUDE_MAX) * _DEGREE)
        sine = sin(min(self.width / 4 / _RADIUS + _MARGIN, pi / 2)) / narrowest
        return 2 * asin(min(1.0, sine)) / _DEGREE, along

    def distance_in(self, middle: SearchCenter, position: Position) -> float | None:
        is_inside = middle.is_within(position, self.width, self.height)
        return middle.distance_to(position) if is_inside else None

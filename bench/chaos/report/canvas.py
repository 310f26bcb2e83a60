"""Panels of an SVG picture, one below the other, that share an axis of time."""

import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from bench.chaos.report.columns import step_s
from bench.chaos.report.formatting import clock, markup

LETTER = 6.3
"""The mean width of a letter in a wide font. Nothing here can measure text."""
LEFT = 62
"""Room for the labels of scales and lanes."""
_DECADES_MAX = 7

Step = tuple[float, float, float]
"""From when and until when a curve has this height."""
Legend = Sequence[tuple[str, str]]
"""The class of each swatch, or nothing for a remark, and its text."""


@dataclass(frozen=True)
class AxisScale:
    """Of a panel."""

    share: Callable[[float], float]
    """Where a value lies: 0 at the bottom, 1 at the top."""
    ticks: Sequence[float]


def linear(highest: float, parts: int) -> AxisScale:
    """From zero, with round ticks."""
    needed = max(1.0, highest / parts)
    power = 10 ** math.floor(math.log10(needed))
    step = next(power * each for each in (1, 2, 5, 10) if power * each >= needed)
    count = max(1, math.ceil(highest / step))
    return AxisScale(lambda value: value / step / count, [step * each for each in range(count + 1)])


def logarithmic(values: Sequence[float], lowest: float) -> AxisScale:
    """In whole decades. Values below `lowest` lie on the bottom."""
    high = math.ceil(math.log10(max(*values, lowest * 10)))
    low = min(high - 1, math.floor(math.log10(max(min(values), lowest))))
    low = max(low, high - _DECADES_MAX)
    return AxisScale(
        lambda value: (math.log10(max(value, 10.0**low)) - low) / (high - low),
        [10.0**each for each in range(low, high + 1)],
    )


class Canvas:
    """`y` is where the next panel begins."""

    def __init__(self, width: int, seconds: range) -> None:
        self.width = width
        self.seconds = seconds
        self.y = 0
        self.parts: list[str] = []
        self.right = width - 2
        # The last label stands to the left of its tick, and the others are centred.
        space = max(64, 1.5 * LETTER * len(clock(seconds.stop)) + 10)
        every_s = step_s(len(seconds), (self.right - LEFT) / space)
        self._ticks_s = range(-(-seconds.start // every_s) * every_s, seconds.stop + 1, every_s)

    def x(self, at_s: float) -> float:
        """Moments outside of the picture lie on its edges."""
        share = min(1.0, max(0.0, (at_s - self.seconds.start) / len(self.seconds)))
        return round(LEFT + share * (self.right - LEFT), 1)

    def text(self, x: float, y: float, text: str, style: str = "") -> None:
        self.parts.append(f'<text class="{style}" x="{x:g}" y="{y:g}">{markup(text)}</text>')

    def path(self, style: str, commands: Iterable[str]) -> None:
        if line := "".join(commands):
            self.parts.append(f'<path class="{style}" d="{line}"/>')

    def heading(self, title: str, legend: Legend = ()) -> None:
        """The legend follows the title, in as many lines as it takes."""
        self.y += 14
        self.text(0, self.y, title, "head")
        x = round(len(title) * LETTER * 1.16) + 16
        for style, text in legend:
            indent = 13 if style else 0
            length = round(indent + len(text) * LETTER)
            if x + length > self.width:
                x, self.y = 0, self.y + 16
            if style:
                self.path(f"key {style}", f"M{x} {self.y}v-9h9v9z")
            self.text(x + indent, self.y, text)
            x += length + 12
        self.y += 12

    def frame(self, height: int) -> None:
        """Takes room for a panel, with a line at each tick of time."""
        self.path("grid", (f"M{self.x(each):g} {self.y}v{height}" for each in self._ticks_s))
        self.y += height
        self.path("axis", f"M{LEFT} {self.y + 0.5}H{self.right}")

    def panel(
        self, height: int, scale: AxisScale, label: Callable[[float], str]
    ) -> Callable[[float], int]:
        """Draws a frame with a scale, and returns what gives the y of a value."""
        bottom = self.y + height

        def y_of(value: float) -> int:
            return round(bottom - scale.share(value) * height)

        self.path("grid", (f"M{LEFT} {y_of(each) + 0.5}H{self.right}" for each in scale.ticks[1:]))
        for each in scale.ticks:
            self.text(LEFT - 6, y_of(each) + 4, label(each), "end")
        self.frame(height)
        return y_of

    def times(self) -> None:
        """Labels the ticks below a panel."""
        self.y += 16
        for each in self._ticks_s:
            x, text = self.x(each), clock(each)
            is_at_edge = x + len(text) * LETTER / 2 > self.width
            self.text(x, self.y, text, "end" if is_at_edge else "middle")
        self.y += 12

    def outline(self, steps: Iterable[Step]) -> str:
        """A curve, which is broken where time is missing."""
        commands: list[str] = []
        was_until_s = was_y = None
        for from_s, until_s, y in steps:
            if from_s != was_until_s:
                commands.append(f"M{self.x(from_s):g} {y:g}")
            elif y != was_y:
                commands.append(f"V{y:g}")
            else:
                commands.pop()
            commands.append(f"H{self.x(until_s):g}")
            was_until_s, was_y = until_s, y
        return "".join(commands)

    def area(self, style: str, steps: Sequence[Step], until_y: int) -> None:
        """Fills what is between an unbroken curve and a level."""
        if steps:
            self.path(style, f"{self.outline(steps)}V{until_y}H{self.x(steps[0][0]):g}z")

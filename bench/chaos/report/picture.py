"""Faults, throughput, latency and gaps over time, as SVG."""

import statistics
from collections.abc import Callable

from bench.chaos.report import formatting, style
from bench.chaos.report.canvas import LEFT, AxisScale, Canvas, linear, logarithmic
from bench.chaos.report.columns import columns_of, end_s, step_s
from bench.chaos.report.lanes import STATES, draw_lanes, span, state_of
from bench.chaos.result import ChaosResult

_COLUMN_MIN = 2.6
_MEAN_COLUMN_MIN = 7
"""Means are in wider columns than extremes, as narrow ones would look like noise."""
_ROUND_SPACE = 16
"""With less space than this for a round, names and bands would cover the picture."""
_HOVERS_MAX = 130
_MARGIN = 20
_GAP_MIN_S = 0.1
_LATENCY_MIN_MS = 0.1


def inline(result: ChaosResult, seconds: range, size: str) -> str:
    """For the page, in one of `style.WIDTHS`."""
    canvas = Canvas(style.WIDTHS[size], seconds)
    _ChartPanels(result, canvas).draw()
    return (
        f'<svg class="tl {size}" viewBox="0 0 {canvas.width} {canvas.y}" role="img" '
        f'aria-label="Faults, throughput, latency and gaps over time">{"".join(canvas.parts)}</svg>'
    )


def alone(result: ChaosResult) -> str:
    """A file that needs nothing around it: it has the verdict, its style and a background."""
    canvas = Canvas(style.WIDTHS["wide"], range(end_s(result)))
    calls = formatting.counted(formatting.calls(result), "call")
    facts = f"flo chaos, seed {result.seed}, release {result.release}, {result.cluster}"
    canvas.text(0, 16, result.verdict.capitalize(), f"verdict {tone(result.verdict)}")
    canvas.text(0, 36, f"{formatting.outcome(result)} {calls} succeeded.", "name")
    canvas.text(0, 52, formatting.clipped(f"{facts}; {result.machine}", 160))
    canvas.y = 66
    _ChartPanels(result, canvas).draw()
    width, height = canvas.width + 2 * _MARGIN, canvas.y + 2 * _MARGIN - 10
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" class="tl" width="{width}" height="{height}" '
        f'viewBox="0 0 {width} {height}" role="img" aria-label="flo chaos: {result.verdict}">',
        f"<style>{style.PICTURE}</style>",
        f'<rect class="paper" x="0.5" y="0.5" width="{width - 1}" height="{height - 1}" rx="10"/>',
        f'<g transform="translate({_MARGIN} {_MARGIN})">',
        *canvas.parts,
        "</g></svg>\n",
    ]
    return "\n".join(lines)


def tone(status: str) -> str:
    """The class that gives a status its colour."""
    return status.replace(" ", "-")


class _ChartPanels:
    """Of the seconds that the canvas shows. A panel without data is left out."""

    def __init__(self, result: ChaosResult, canvas: Canvas) -> None:
        shown, room = canvas.seconds, canvas.right - LEFT
        self._canvas = canvas
        self._column_s = step_s(len(shown), room / _COLUMN_MIN)
        self._seconds = [each for each in result.timeline if each.at_s in shown]
        self._columns = columns_of(self._seconds, self._column_s)
        self._mean_s = 1 if self._column_s == 1 else step_s(len(shown), room / _MEAN_COLUMN_MIN)
        self._rounds = [
            each
            for each in result.rounds
            if each.began_s < shown.stop and (each.healed_s is None or each.healed_s >= shown.start)
        ]
        self._is_sparse = len(self._rounds) * _ROUND_SPACE <= room
        # Of the whole run, so that a load has one colour in all pictures.
        self._loads = sorted({load for each in result.timeline for load in each.succeeded})

    def draw(self) -> None:
        canvas = self._canvas
        if self._rounds:
            draw_lanes(canvas, self._rounds, are_named=self._is_sparse)
        if self._columns:
            self._throughput()
            self._dips()
            self._failures()
            self._latency()
        else:
            canvas.heading("No calls were counted.")
        self._gaps()

    def _throughput(self) -> None:
        canvas, columns = self._canvas, columns_of(self._seconds, self._mean_s)
        colours = [f"load{index % style.LOAD_COLOURS}" for index in range(len(self._loads))]
        names = (formatting.clipped(each, 20) for each in self._loads)
        legend = list(zip(colours, names, strict=True))
        if self._mean_s > 1:
            legend.append(("", f"mean of {formatting.duration(self._mean_s)}"))
        canvas.heading("Calls that succeeded, per second", legend)
        top = canvas.y
        heights = [sum(each.succeeded.values()) for each in columns]
        y_of = self._panel(140, linear(max(heights), 7), _count)
        # Each area reaches the bottom, and the next one covers it up to its own height.
        for load, colour in reversed(list(zip(self._loads, colours, strict=True))):
            pairs = list(zip(columns, heights, strict=True))
            canvas.area(colour, [(c.from_s, c.until_s, y_of(h)) for c, h in pairs], canvas.y)
            heights = [height - each.succeeded.get(load, 0) for each, height in pairs]
        self._hovers(top)
        canvas.times()

    def _dips(self) -> None:
        """They hang from the top, so that a standstill in every column is no empty panel."""
        canvas = self._canvas
        mean = statistics.fmean(sum(each.succeeded.values()) for each in self._seconds)
        if self._column_s == 1 or not mean:
            return
        each_s = formatting.duration(self._column_s)
        canvas.heading("Dips below the mean of the run", [("", f"worst second of each {each_s}")])
        top = canvas.y
        scale = AxisScale(lambda share: min(1.0, share), (0, 0.5, 1))
        y_of = self._panel(42, scale, lambda share: f"{share - 1:.0%}".replace("%", " %"))
        steps = [(each.from_s, each.until_s, y_of(each.least / mean)) for each in self._columns]
        canvas.area("dips", steps, top)
        canvas.y += 14

    def _failures(self) -> None:
        canvas, most = self._canvas, max(each.failed for each in self._columns)
        if not most:
            return
        legend = [("", f"worst second of each {formatting.duration(self._column_s)}")]
        canvas.heading("Calls that failed, per second", legend if self._column_s > 1 else ())
        top = canvas.y
        y_of = self._panel(42, linear(most, 3), _count)
        # A single failure stays visible beside a thousand.
        steps = [
            (each.from_s, each.until_s, min(y_of(each.failed), canvas.y - bool(each.failed)))
            for each in self._columns
        ]
        canvas.area("failed", steps, canvas.y)
        self._hovers(top)
        canvas.y += 14

    def _latency(self) -> None:
        canvas, columns = self._canvas, self._columns
        curves = {
            "p99": [(c.from_s, c.until_s, c.p99_ms) for c in columns if c.p99_ms is not None],
            "p50": [(c.from_s, c.until_s, c.p50_ms) for c in columns if c.p50_ms is not None],
        }
        values = [ms for steps in curves.values() for _, _, ms in steps]
        if not values:
            return
        legend = [("p50", "p50"), ("p99", "p99")]
        if self._column_s > 1:
            of = f"second of each {formatting.duration(self._column_s)}"
            legend = [("p50", f"p50, median {of}"), ("p99", f"p99, worst {of}")]
        canvas.heading("Latency, log scale", legend)
        top = canvas.y
        y_of = self._panel(110, logarithmic(values, _LATENCY_MIN_MS), formatting.latency)
        for name, steps in curves.items():
            canvas.path(f"curve {name}", canvas.outline((a, b, y_of(ms)) for a, b, ms in steps))
        self._hovers(top)
        canvas.times()

    def _gaps(self) -> None:
        canvas = self._canvas
        gaps = [
            (state_of(each), span(canvas, each), each.gap_s)
            for each in self._rounds
            if each.gap_s is not None
        ]
        if not gaps:
            return
        states = [each for each in STATES if any(state == each for state, _, _ in gaps)]
        legend = [(each, STATES[each]) for each in states]
        canvas.heading("Gap in writes after a fault, log scale", legend)
        scale = logarithmic([_GAP_MIN_S, *(gap_s for _, _, gap_s in gaps)], _GAP_MIN_S)
        y_of = self._panel(80, scale, lambda seconds: f"{seconds:g} s")
        dots = [(state, x + length / 2, y_of(gap_s)) for state, (x, length), gap_s in gaps]
        size = 7 if self._is_sparse else 3
        canvas.parts.append(f'<g stroke-width="{size}">')
        for state in states:
            places = _thinned([(x, y) for its_state, x, y in dots if its_state == state])
            canvas.path(f"dots {state}", (f"M{x:.0f} {y}h0" for x, y in places))
        canvas.parts.append("</g>")
        canvas.times()

    def _panel(
        self, height: int, scale: AxisScale, label: Callable[[float], str]
    ) -> Callable[[float], int]:
        """Shades the time of each fault, if there is space."""
        canvas = self._canvas
        for each in self._rounds if self._is_sparse else ():
            x, length = span(canvas, each)
            canvas.path(f"band {state_of(each)}", f"M{x:g} {canvas.y}h{length:g}v{height}H{x:g}z")
        return canvas.panel(height, scale, label)

    def _hovers(self, top: int) -> None:
        """Gives each second of the last panel a title with its figures."""
        canvas = self._canvas
        if self._column_s > 1 or len(self._columns) > _HOVERS_MAX:
            return
        canvas.parts.append('<g class="hover">')
        for each in self._columns:
            x = canvas.x(each.from_s)
            title = (
                f"{formatting.clock(each.from_s)} {each.least:,} succeeded, "
                f"{each.failed:,} failed; "
                f"p50 {formatting.latency(each.p50_ms)}, p99 {formatting.latency(each.p99_ms)}"
            )
            canvas.parts.append(
                f'<rect x="{x:g}" y="{top}" width="{canvas.x(each.until_s) - x:.1f}" '
                f'height="{canvas.y - top}"><title>{title}</title></rect>'
            )
        canvas.parts.append("</g>")


def _count(value: float) -> str:
    return f"{value:,.0f}"


def _thinned(places: list[tuple[float, int]]) -> list[tuple[float, int]]:
    """At most 700 dots. Of neighbours the highest stays, so that no long gap is lost."""
    cell = 1
    while len(places) > 700:
        cell += 1
        lowest_first = sorted(places, key=lambda each: -each[1])
        places = list({(x // cell, y // cell): (x, y) for x, y in lowest_first}.values())
    return places

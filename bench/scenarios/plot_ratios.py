"""Draws paired ratios: a line for each row, with its median and range."""

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Literal, NamedTuple

from bench.load.rows import PairedRatios, ResultRow
from bench.scenarios.plot import picture
from bench.scenarios.results import ResultsError

if TYPE_CHECKING:
    from matplotlib.axes import Axes

# The background is transparent, and these have a contrast of about 4 on white and on black.
_TEXT, _BETTER, _WORSE = "#787f88", "#2b82d4", "#cf6114"
_WIDTH, _MARGINS, _LINE_INCHES = 9.0, 1.1, 0.21
_GAP = 0.6
"""Between two operations, in lines."""
_ROOM = 1.15


class _RatioSeries(NamedTuple):
    place: float
    label: str
    paired: PairedRatios


def draw_ratios(files: Sequence[tuple[str, Sequence[ResultRow]]], path: Path) -> None:
    """Writes a picture of the files' rows. A comparison that an earlier file has too is labelled
    with the name of its file.

    Raises ResultsError and CannotDrawError.
    """
    lines = _lines(files)
    with picture(path, (_WIDTH, _MARGINS + _LINE_INCHES * (lines[-1].place + 1))) as figure:
        figure.set_facecolor("none")
        figure.set_layout_engine("constrained", w_pad=0.12, h_pad=0.08)
        throughput, latency = figure.subplots(1, 2, sharey=True)
        _draw(throughput, lines, "ops_s", "Throughput, Flo / other (higher is better)")
        _draw(latency, lines, "p99_ms", "p99 latency, Flo / other (lower is better)")
        throughput.set_yticks([line.place for line in lines], [line.label for line in lines])
        throughput.set_ylim(lines[-1].place + 1, -1)
        note = (
            "Median and range of the paired repetitions. Labels end with the operations in flight."
        )
        if any(line.paired["disturbed"] for line in lines):
            note += " Hollow: CPU was stolen."
        figure.supxlabel(note, color=_TEXT, fontsize=9)


def _lines(files: Sequence[tuple[str, Sequence[ResultRow]]]) -> list[_RatioSeries]:
    groups: dict[str, list[tuple[int, PairedRatios]]] = {}
    for name, rows in files:
        earlier = set(groups)
        for row in rows:
            if "paired" in row:
                label = f"{row['operation']} / {row['system']}"
                label += f" ({name})" if label in earlier else ""
                groups.setdefault(label, []).append((row["outstanding"], row["paired"]))
    if not groups:
        raise ResultsError(
            "the results contain no ratios: pass result files of `peers` or `redis` with at "
            "least two systems"
        )
    lines: list[_RatioSeries] = []
    for number, (label, group) in enumerate(groups.items()):
        for outstanding, paired in group:
            lines.append(
                _RatioSeries(len(lines) + _GAP * number, f"{label}, {outstanding}", paired)
            )
    return lines


def _draw(
    axes: "Axes", lines: Sequence[_RatioSeries], figure: Literal["ops_s", "p99_ms"], title: str
) -> None:
    least, most = 0.5, 2.0
    for place, _, paired in lines:
        ratio = paired[figure]
        if ratio:
            median = ratio["median"]
            color = _BETTER if median == 1 or (median > 1) == (figure == "ops_s") else _WORSE
            fill = "none" if paired["disturbed"] else color
            axes.plot([ratio["lowest"], ratio["highest"]], [place] * 2, color=color, linewidth=1.5)
            axes.plot(
                [median], [place], marker="o", color=color, markerfacecolor=fill, markersize=6
            )
            least, most = min(least, ratio["lowest"]), max(most, ratio["highest"])
        text, beside = f"{ratio['median']:.2f}" if ratio else "-", axes.get_yaxis_transform()
        axes.text(1.01, place, text, transform=beside, color=_TEXT, fontsize=9, va="center")
    axes.axvline(1, color=_TEXT, linewidth=1.2, zorder=1)
    axes.set_xscale("log", base=2)
    axes.set_xlim(max(least, 0.001) / _ROOM, most * _ROOM)
    axes.xaxis.set_major_formatter("{x:.3g}")
    axes.set_title(title, color=_TEXT, fontsize=10)
    axes.set_facecolor("none")
    axes.grid(color=_TEXT, alpha=0.2)
    axes.set_axisbelow(True)
    axes.tick_params(which="both", colors=_TEXT, length=0, labelsize=9)
    for spine in axes.spines.values():
        spine.set_visible(False)

"""Writes the figures into the performance page, its chart and the README."""

from pathlib import Path
from typing import TYPE_CHECKING, cast

from bench.performance.sections import SECTIONS, Figures, headline
from bench.scenarios.plot import check_can_draw
from bench.scenarios.plot_ratios import draw_ratios
from bench.scenarios.report import check_marks, write_between_marks

if TYPE_CHECKING:
    from bench.load.rows import ResultRow

PAGE, README, CHART = "docs/operate/performance.md", "README.md", "docs/images/peers.svg"
OUTPUTS = (PAGE, README, CHART)

_BLOCKS = (
    *((PAGE, name, section) for name, section in SECTIONS.items()),
    (README, "headline", headline),
)
_CHARTED = ("callers-put", "callers-get", "callers-ycsb", "redis", "callers-interpreted")


def check_writable(root: Path) -> None:
    """Raises PageError and CannotDrawError; for before the measurement."""
    check_can_draw()
    for file, name, _ in _BLOCKS:
        check_marks(root / file, name)


def write(figures: Figures, root: Path) -> None:
    """Raises PageError and CannotDrawError."""
    write_texts(figures, root)
    rows = [
        (name.removeprefix("callers-"), cast("list[ResultRow]", figures.of(name)))
        for name in _CHARTED
    ]
    draw_ratios(rows, root / CHART)


def write_texts(figures: Figures, root: Path) -> None:
    # All are made first, so that an error leaves no page with two origins.
    texts = [(file, name, "\n\n".join(section(figures))) for file, name, section in _BLOCKS]
    for file, name, text in texts:
        write_between_marks(root / file, name, f"{text}\n")

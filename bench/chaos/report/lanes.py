"""The faults of a picture: a lane for each group, and a mark for each fault."""

from collections import Counter, defaultdict
from collections.abc import Sequence

from bench.chaos.report import formatting
from bench.chaos.report.canvas import LEFT, LETTER, Canvas
from bench.chaos.report.columns import step_s
from bench.chaos.result import RoundResult

STATES = {
    "majority": "with a majority",
    "minority": "without a majority",
    "unhealed": "never healed",
}
"""By the class of their marks."""
_LANE = 16
_LABEL_MAX = 9
_NAME_MAX = 60
_MARK_MIN = 1.5
_BYTES_MAX = 85_000
"""Of all marks with their titles. Beyond it, one mark stands for several faults."""

Mark = tuple[RoundResult, str]
"""A round, and the names of its faults in one lane."""


def state_of(one: RoundResult) -> str:
    if one.healed_s is None:
        return "unhealed"
    return "majority" if one.has_majority else "minority"


def span(canvas: Canvas, one: RoundResult) -> tuple[float, float]:
    """Where the mark of a round begins, and its length."""
    x = min(canvas.x(one.began_s), canvas.right - _MARK_MIN)
    until = canvas.right if one.healed_s is None else canvas.x(one.healed_s)
    return x, round(max(_MARK_MIN, until - x), 1)


def draw_lanes(canvas: Canvas, rounds: Sequence[RoundResult], *, are_named: bool) -> None:
    lanes = _lanes(rounds)
    cell_s = 0
    while sum(
        len(_marks(canvas, each, cell_s).encode()) for each in lanes.values()
    ) > _BYTES_MAX and cell_s < len(canvas.seconds):
        cell_s = _wider_s(canvas, cell_s)
    states = set(map(state_of, rounds))
    legend = [(style, text) for style, text in STATES.items() if style in states]
    if cell_s:
        legend.append(("", f"each mark covers {formatting.duration(cell_s)}"))
    canvas.heading("Faults", legend)
    canvas.y -= 4
    top = canvas.y
    canvas.frame(_LANE * len(lanes) + 2)
    for index, (group, marks) in enumerate(lanes.items()):
        y = top + _LANE * index + _LANE // 2
        canvas.text(LEFT - 6, y + 4, formatting.clipped(group, _LABEL_MAX), "end")
        drawn = _marks(canvas, marks, cell_s)
        canvas.parts.append(f'<g class="mark" transform="translate(0 {y})">{drawn}</g>')
        if are_named:
            _name(canvas, marks, y + 4)
    canvas.times()


def _wider_s(canvas: Canvas, cell_s: int) -> int:
    return step_s(cell_s + 1, 1) if cell_s else step_s(len(canvas.seconds), canvas.width / 4)


def _lanes(rounds: Sequence[RoundResult]) -> dict[str, list[Mark]]:
    lanes: dict[str, list[Mark]] = defaultdict(list)
    for one in rounds:
        pairs = list(zip(one.groups, one.names, strict=False))
        for group in dict.fromkeys(one.groups):
            names = " + ".join(name for its_group, name in pairs if its_group == group)
            lanes[group].append((one, formatting.clipped(names, _NAME_MAX)))
    return dict(sorted(lanes.items()))


def _marks(canvas: Canvas, marks: list[Mark], cell_s: int) -> str:
    """Of one lane. The worse states come last, and so lie on top."""
    found: dict[str, list[str]] = {state: [] for state in STATES}
    cells: dict[int, list[RoundResult]] = defaultdict(list)
    for one, names in marks:
        if cell_s and one.healed_s is not None:
            cells[int(one.began_s // cell_s)].append(one)
        else:
            found[state_of(one)].append(_mark(*span(canvas, one), _title(one, names)))
    for index, rounds in cells.items():
        x, until = canvas.x(index * cell_s), canvas.x((index + 1) * cell_s)
        counts = Counter(map(state_of, rounds))
        title = f"{formatting.clock(index * cell_s)} {formatting.counted(len(rounds), 'round')}"
        title += f", {counts['minority']} without a majority" * bool(counts["minority"])
        # The two colours share a mark as the rounds share the cell.
        length = max(_MARK_MIN, until - x - 1)
        found["majority"].append(_mark(x, length, title))
        if counts["minority"]:
            found["minority"].append(_mark(x, length * counts["minority"] / len(rounds), title))
    return "".join(
        f'<g class="{state}">{"".join(all_)}</g>' for state, all_ in found.items() if all_
    )


def _mark(x: float, length: float, title: str) -> str:
    return f'<path d="M{x:g} 0h{length:.1f}"><title>{formatting.markup(title)}</title></path>'


def _title(one: RoundResult, names: str) -> str:
    parts = [f"{formatting.clock(one.began_s)} {names}"]
    if one.nodes:
        parts.append(f"node{'s' * (len(one.nodes) > 1)} {formatting.nodes(one)}")
    if one.healed_s is None:
        parts.append(STATES["unhealed"])
    if one.gap_s is not None:
        parts.append(f"gap {formatting.tenths(one.gap_s)}")
    return "; ".join(parts)


def _name(canvas: Canvas, marks: list[Mark], y: int) -> None:
    """Writes each name beside its mark or into it, and cuts it short if it fits nowhere."""
    spans = [span(canvas, one) for one, _ in marks]
    nexts = [*(x for x, _ in spans[1:]), canvas.right]
    taken = float(LEFT)
    for (_, names), (x, length), until in zip(marks, spans, nexts, strict=True):
        left, right = int((x - taken - 10) / LETTER), int((until - x - length - 10) / LETTER)
        taken = x + length
        within = int((length - 8) / LETTER)
        if max(left, right, within) < min(len(names), 8):
            continue
        if max(left, right) < min(len(names), within):
            canvas.text(x + 4, y, formatting.clipped(names, within), "within")
        elif right >= min(len(names), left):
            text = formatting.clipped(names, right)
            canvas.text(taken + 4, y, text, "name")
            taken += len(text) * LETTER
        else:
            canvas.text(x - 4, y, formatting.clipped(names, left), "name end")

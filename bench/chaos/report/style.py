"""The look of the console (flo/web/console/style.css), for files that stand alone."""

_COLOURS = {
    "ground": ("#f6f7f9", "#0f1317"),
    "surface": ("#ffffff", "#171c22"),
    "sunken": ("#f1f3f6", "#10151a"),
    "line": ("#e2e6eb", "#28303a"),
    "edge": ("#c3cad3", "#414c59"),
    "text": ("#18212b", "#e4e9ef"),
    "muted": ("#5b6775", "#97a3b1"),
    "accent": ("#0b7285", "#4cc6dc"),
    "good": ("#1a7340", "#5fd08b"),
    "warning": ("#8f5600", "#f0b64f"),
    "critical": ("#bd2630", "#ff8a8f"),
    "other": ("#7048c8", "#b49bf5"),
    "amber": ("#d9820b", "#f0b64f"),
}
"""Light and dark."""
_LOADS = (
    ("#0b7285", "#2fa3b8"),
    ("#6cc3d1", "#9adbe6"),
    ("#3f66c4", "#5c82de"),
    ("#a9b8ee", "#b9c5f2"),
    ("#2f8f63", "#3fa877"),
    ("#9bd3a4", "#b0e0b7"),
    ("#8763cf", "#9a7be0"),
    ("#cbb8ee", "#d6c7f3"),
)
"""Strong and pale take turns, so that neighbours differ without colour vision. Red and amber are
kept for trouble."""
LOAD_COLOURS = len(_LOADS)
_SANS = "Inter, system-ui, sans-serif"

_PICTURE_SHAPES = f"""
.tl {{ font: 11px {_SANS}; }}
.tl .head {{ font-size: 12.5px; font-weight: 600; }}
.tl .verdict {{ font-size: 18px; font-weight: 700; }}
.tl .end {{ text-anchor: end; }}
.tl .middle {{ text-anchor: middle; }}
.tl .mark {{ stroke-width: 12; }}
.tl .within {{ pointer-events: none; }}
.tl .dots {{ stroke-linecap: round; }}
.tl .curve {{ fill: none; stroke-width: 1.3; stroke-linejoin: round; }}
.tl .band {{ stroke: none; opacity: 0.15; }}
.tl .hover {{ fill-opacity: 0; }}
.tl .hover rect:hover {{ fill-opacity: 0.1; }}
"""
_PICTURE_COLOURS = """
.tl text {{ fill: {muted}; }}
.tl .head, .tl .name, .tl .hover {{ fill: {text}; }}
.tl .paper {{ fill: {surface}; stroke: {line}; }}
.tl .dips {{ fill: {muted}; }}
.tl .within {{ fill: {surface}; }}
.tl .grid {{ stroke: {line}; }}
.tl .axis {{ stroke: {edge}; }}
.tl .majority {{ fill: {muted}; stroke: {muted}; }}
.tl .minority {{ fill: {amber}; stroke: {amber}; }}
.tl .unhealed {{ fill: {critical}; stroke: {critical}; }}
.tl .p50 {{ stroke: {accent}; }}
.tl .p99 {{ stroke: {other}; }}
.tl .key.p50 {{ fill: {accent}; }}
.tl .key.p99 {{ fill: {other}; }}
.tl .failed {{ fill: {critical}; }}
.tl .all-good {{ fill: {good}; }}
.tl .inconclusive {{ fill: {warning}; }}
"""


def _themes(light: str, dark: str) -> str:
    return f"{light}\n@media (prefers-color-scheme: dark) {{{dark}}}\n"


def _picture_colours(theme: int) -> str:
    """Without variables, which many viewers of SVG do not know."""
    rules = _PICTURE_COLOURS.format_map({name: pair[theme] for name, pair in _COLOURS.items()})
    loads = (f".tl .load{index} {{ fill: {pair[theme]}; }}\n" for index, pair in enumerate(_LOADS))
    return rules + "".join(loads)


def _variables(theme: int) -> str:
    pairs = " ".join(f"--{name}: {pair[theme]};" for name, pair in _COLOURS.items())
    return f":root {{ {pairs} }}"


PICTURE = _themes(_picture_colours(0), _picture_colours(1)) + _PICTURE_SHAPES

WIDTHS = {"wide": 1040, "medium": 680, "narrow": 336}
"""The page has each picture in these widths and shows one, so that its text keeps its size."""

_PAGE = """
:root { color-scheme: light dark; }
* { box-sizing: border-box; }
body { margin: 0; background: var(--ground); color: var(--text); overflow-wrap: anywhere;
  font: 14px/1.5 Inter, system-ui, sans-serif; -webkit-text-size-adjust: 100%; }
main { display: grid; grid-template-columns: minmax(0, 1fr); gap: 16px; max-width: 1122px;
  margin-inline: auto; padding: 24px 24px 64px; }
h1, h2, h3, p, dl, dd, pre { margin: 0; }
h1 { color: var(--tone); font-size: 30px; font-weight: 700; letter-spacing: -0.02em;
  line-height: 1.25; }
h2 { font-size: 15px; font-weight: 600; }
h3 { font-size: 14px; font-weight: 600; }
pre { padding: 10px 12px; border: 1px solid var(--line); border-radius: 7px; overflow: auto;
  max-height: 32em; background: var(--sunken); white-space: pre-wrap;
  font: 12.5px/1.55 ui-monospace, "SF Mono", Menlo, Consolas, "DejaVu Sans Mono", monospace; }
pre.command { user-select: all; }
:focus-visible { outline: 2px solid var(--accent); outline-offset: -2px; }
.muted, dt { color: var(--muted); }
.all-good { --tone: var(--good); }
.failed { --tone: var(--critical); }
.inconclusive { --tone: var(--warning); }
.brand { display: flex; align-items: center; gap: 9px; }
.brand strong { font-size: 19px; letter-spacing: -0.02em; }
.card, .figures, header { border: 1px solid var(--line); border-radius: 10px;
  background: var(--surface); overflow: hidden; }
header { padding: 16px; border-color: color-mix(in srgb, var(--tone) 32%, var(--surface));
  background: color-mix(in srgb, var(--tone) 8%, var(--surface)); }
.card > h2 { padding: 12px 16px; }
.card > h2 + p { margin-top: -8px; }
.card > p { padding: 0 16px 12px; color: var(--muted); font-size: 13px; }
.inside { display: grid; grid-template-columns: minmax(0, 1fr); gap: 8px; padding: 0 16px 16px; }
.figures { display: flex; flex-wrap: wrap; }
.figures > * { flex: 1 1 auto; min-width: 140px; padding: 12px 16px;
  box-shadow: 1px 0 var(--line), 0 1px var(--line); }
.figures dt { font-size: 12.5px; }
.figures dd { font-size: 20px; font-weight: 600; font-variant-numeric: tabular-nums; }
.facts { display: grid; grid-template-columns: fit-content(40%) minmax(0, 1fr); gap: 6px 24px; }
.badge { display: inline-block; padding: 1px 8px; border-radius: 99px; color: var(--tone);
  background: color-mix(in srgb, var(--tone) 12%, transparent); font-size: 12px;
  font-weight: 600; white-space: nowrap; }
.scrolls { overflow-x: auto; }
table { width: 100%; border-collapse: collapse; font-variant-numeric: tabular-nums; }
th, td { padding: 7px 10px; border-top: 1px solid var(--line); text-align: left;
  vertical-align: baseline; overflow-wrap: normal; }
thead th { color: var(--muted); font-size: 12px; font-weight: 550; vertical-align: bottom; }
tbody th { background: var(--sunken); font-size: 12.5px; font-weight: 600; }
tbody th span { font-weight: 400; }
:is(th, td):first-child { padding-left: 16px; }
:is(th, td):last-child { padding-right: 16px; }
tbody tr:hover { background: color-mix(in srgb, var(--text) 2.5%, transparent); }
.checks td:nth-child(1) { width: 1%; }
.checks td:nth-child(n + 2), tbody th { overflow-wrap: anywhere; }
.checks td:nth-child(2) { width: 52%; }
.checks td:nth-child(3) { color: var(--muted); font-size: 13px; }
.kinds td, .rounds td { padding-block: 4px; white-space: nowrap; }
.kinds td:first-child { width: 36%; white-space: normal; }
.kinds :is(th, td):nth-child(n + 2), .rounds :is(th, td):nth-child(n + 4) { text-align: right; }
.kinds :is(th, td):nth-child(6) { width: 22%; padding-left: 24px; text-align: left; }
.bar { height: 8px; border-radius: 2px; min-width: 2px; background: linear-gradient(to right,
  var(--tone) var(--median), color-mix(in srgb, var(--tone) 35%, transparent) 0); }
.bar.majority { --tone: var(--muted); }
.bar.minority { --tone: var(--amber); }
summary { padding: 10px 16px; border-top: 1px solid var(--line); color: var(--accent);
  font-weight: 550; cursor: pointer; }
.tl { display: none; width: 100%; height: auto; }
@media (min-width: 960px) { .tl.wide { display: block; } }
@media (min-width: 580px) and (max-width: 959.99px) { .tl.medium { display: block; } }
@media (max-width: 579.99px) {
  .tl.narrow { display: block; max-width: 440px; }
  main { gap: 12px; padding: 14px 10px 40px; }
  .figures > * { display: grid; flex-basis: 50%; align-content: space-between; }
  .checks thead, .kinds :is(th, td):nth-child(6) { display: none; }
  .checks tr { display: grid; grid-template-columns: auto minmax(0, 1fr); }
  .checks tbody th { grid-column: 1 / -1; }
  .checks td:nth-child(n) { width: auto; padding-bottom: 0; }
  .checks td:nth-child(1) { padding-right: 0; }
  .checks td:nth-child(3) { grid-column: 2; padding-block: 0 8px; border: 0; }
  .kinds { font-size: 12.5px; }
  .kinds thead th { font-size: 11px; }
  .kinds :is(th, td):nth-child(n + 2) { padding-inline: 0 8px; }
  .kinds :is(th, td):first-child { padding-right: 2px; }
}
"""
PAGE = _themes(_variables(0), _variables(1)) + _PAGE + PICTURE

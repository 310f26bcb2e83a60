"""`python -m scripts.generate_ironflow_table` writes the table of docs/ironflow.md from the catalog
and the routes, which also decide what answers 501."""

from pathlib import Path

from flo.engine.ironflow import catalog
from flo.engine.ironflow.routes import ROUTES

PAGE = Path(__file__).parents[1] / "docs" / "ironflow.md"
_BEGIN = "<!-- `make generate` writes this table. -->\n"
_END = "<!-- End of the table. -->\n"


def table() -> str:
    missing = catalog.missing(ROUTES)
    text, absent = "| area | served | answers 501 |\n|---|---|---|\n", []
    for area in catalog.AREAS:
        lacking = [_short(call) for call in area.calls if call in missing]
        served = [_short(call) for call in area.calls if call not in missing]
        if served:
            text += f"| {area.name} | {_listed(map(_group, served))} | {_listed(lacking)} |\n"
        else:
            absent.append(area.name)
    return text + f"| {'; '.join(absent)} | | all |\n" if absent else text


def page() -> str:
    before, rest = PAGE.read_text().split(_BEGIN)
    return f"{before}{_BEGIN}\n{table()}\n{_END}{rest.split(_END)[1]}"


def _short(call: str) -> str:
    return call if " " in call else call.partition("/")[2]


def _group(call: str) -> str:
    """The routes of a REST group count as one."""
    return "/".join(call.split()[-1].split("/")[:4])


def _listed(calls) -> str:
    return ", ".join(f"`{call}`" for call in dict.fromkeys(calls))


if __name__ == "__main__":
    PAGE.write_text(page())

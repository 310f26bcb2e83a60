"""`python -m scripts.generate_ironflow_table` writes the table of docs/compatibility/ironflow.md
from the catalog and the routes, which also decide what answers 402 and 501."""

from pathlib import Path

from cluster.engine.ironflow import catalog
from cluster.engine.ironflow.routes import ROUTES

PAGE = Path(__file__).parents[1] / "docs" / "compatibility" / "ironflow.md"
_BEGIN = "<!-- `make generate` writes this table. -->\n"
_END = "<!-- End of the table. -->\n"


def table() -> str:
    """One table of the areas that are served, and one of all other calls."""
    missing = catalog.missing(ROUTES)
    served, others = "| Area | Served |\n|---|---|\n", "| Area | Calls | Status |\n|---|---|---|\n"
    for area in catalog.AREAS:
        if present := [_group(_short(call)) for call in area.calls if call not in missing]:
            served += f"| {area.name} | {_listed(present)} |\n"
        if lacking := [_short(call) for call in area.calls if call in missing]:
            others += f"| {area.name} | {_listed(lacking)} | {402 if area.instead else 501} |\n"
    return f"{served}\n{others}"


def page() -> str:
    before, rest = PAGE.read_text().split(_BEGIN)
    return f"{before}{_BEGIN}\n{table()}\n{_END}{rest.split(_END)[1]}"


def _short(call: str) -> str:
    return call.removeprefix(f"{catalog.ANY} ") if " " in call else call.partition("/")[2]


def _group(call: str) -> str:
    """The routes of a REST group count as one."""
    return "/".join(call.split()[-1].split("/")[:4])


def _listed(calls) -> str:
    return ", ".join(f"`{call}`" for call in dict.fromkeys(calls))


if __name__ == "__main__":
    PAGE.write_text(page())

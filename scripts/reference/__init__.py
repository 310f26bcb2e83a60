"""The generated parts of docs/reference/. `python -m scripts.reference` writes them.

A page has handwritten text, and regions between `<!-- generated: NAME -->` and
`<!-- end of generated -->`. The pages under python/ are generated whole.
"""

import re
from pathlib import Path

from scripts.reference import commands, python_api, routes, tables

FOLDER = Path(__file__).parents[2] / "docs" / "reference"
_REGION = re.compile(r"(<!-- generated: (\S+) -->\n).*?(<!-- end of generated -->)", re.DOTALL)


def pages() -> dict[Path, str]:
    """The text that each page should have."""
    regions = {
        "cli.md": commands.regions(),
        "findings.md": {"findings": tables.findings()},
        "http.md": {"routes": routes.routes()},
        "metrics.md": {"metrics": tables.metrics()},
        "python.md": {"names": python_api.index()},
        "settings.md": tables.settings(),
    }
    texts = {name: _filled(FOLDER / name, each) for name, each in regions.items()}
    return {FOLDER / name: text for name, text in (texts | python_api.pages()).items()}


def _filled(page: Path, regions: dict[str, str]) -> str:
    text = page.read_text()
    found = [each[2] for each in _REGION.finditer(text)]
    if sorted(found) != sorted(regions):
        raise ValueError(f"{page} has the regions {found}, and needs {list(regions)}")
    return _REGION.sub(lambda each: f"{each[1]}\n{regions[each[2]]}\n\n{each[3]}", text)

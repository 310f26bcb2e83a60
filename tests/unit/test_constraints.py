"""constraints.txt locks what pyproject.toml asks for."""

import tomllib
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).parents[2]


def test_every_requirement_is_locked_to_a_version_that_it_allows():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    lines = (ROOT / "constraints.txt").read_text().splitlines()
    locked = [line.split()[0].split("==") for line in lines if not line.startswith("#")]
    for group in (project["dependencies"], *project["optional-dependencies"].values()):
        for wanted in map(Requirement, group):
            versions = [each for name, each in locked if name == canonicalize_name(wanted.name)]
            is_locked = any(wanted.specifier.filter(versions))
            assert is_locked or wanted.name == project["name"], f"{wanted}: run `make lock`"

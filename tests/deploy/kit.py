"""The files of deploy/ as data, and the programs that check them."""

import json
import re
import shlex
import subprocess
import sys
from pathlib import Path

import yaml

from tests.support.prerequisites import require_program
from tests.support.processes import child_environment

ROOT = Path(__file__).parents[2]
DEPLOY = ROOT / "deploy"
FLO = (sys.executable, "-m", "flo.cli")
PATIENCE_S = 120


def output_of(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def plain_environment():
    """That of the tests, without settings of Flo."""
    kept = child_environment()
    return {name: value for name, value in kept.items() if "proxy" not in name.lower()}


def image():
    """The last argument of each instruction in the Dockerfile."""
    lines = (DEPLOY / "Dockerfile").read_text().replace("\\\n", " ").splitlines()
    found = dict(line.split(" ", 1) for line in lines if re.match("[A-Z]+ ", line))
    variables = dict(each.split("=", 1) for each in shlex.split(found["ENV"]))
    del variables["PATH"]
    return {
        **found,
        "ENV": variables,
        "ENTRYPOINT": json.loads(found["ENTRYPOINT"]),
        "HEALTHCHECK": json.loads(found["HEALTHCHECK"].partition("CMD")[2]),
    }


def compose():
    return yaml.safe_load((DEPLOY / "compose.yaml").read_text())


def manifests(variant="base"):
    """By kind and name. Only kubectl can apply the patches of another variant."""
    folder = DEPLOY / "kubernetes" / variant
    if variant in ("base", "backup"):
        names = yaml.safe_load((folder / "kustomization.yaml").read_text())["resources"]
        text = "\n---\n".join((folder / name).read_text() for name in names)
    else:
        text = output_of(require_program("kubectl"), "kustomize", folder)
    return {(each["kind"], each["metadata"]["name"]): each for each in yaml.safe_load_all(text)}


def unit():
    lines = (DEPLOY / "systemd" / "flo.service").read_text().splitlines()
    return dict(line.split("=", 1) for line in lines if re.match(r"\w+=", line))

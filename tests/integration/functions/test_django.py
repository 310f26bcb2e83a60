"""Django under a worker. Its settings are global, so each program has a process of its own."""

import subprocess
import sys
from pathlib import Path

import pytest

from bench.harness.local_cluster import LocalCluster
from tests.support.processes import child_environment

ROOT = Path(__file__).parents[3]
SITE = Path(__file__).with_name("django_site")


@pytest.fixture(scope="module")
def node():
    with LocalCluster(nodes=1, partitions=2) as cluster:
        yield cluster.endpoints


@pytest.fixture
def place(node, tmp_path, request):
    """The arguments of a process in the project."""
    environment = child_environment(
        FLO_HOST=node,
        FLO_NAMESPACE=request.node.originalname,
        DJANGO_SETTINGS_MODULE="settings",
        PYTHONPATH=f"{SITE}:{ROOT}",
    )
    return {"cwd": tmp_path, "env": environment}


def run(place, *arguments):
    command = [sys.executable, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=200, **place)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_connections_are_recycled_around_jobs_steps_and_projections(place):
    run(place, SITE / "checks.py", "connections")


def test_flo_worker_serves_starts_after_commits_and_django_tasks(place):
    command = [sys.executable, "-m", "flo", "worker", "background:app"]
    with subprocess.Popen(command, **place) as worker:
        try:
            run(place, SITE / "checks.py", "commits", "tasks", "task_values", "task_options")
        finally:
            worker.terminate()
    assert worker.returncode == 0


LOAD = """
import sys
from flo.cli.runs.worker_app import load_app
print("read" in load_app("own:app").functions, "django" in sys.modules)
"""
NAMING = 'import os; os.environ["DJANGO_SETTINGS_MODULE"] = "settings"\n'


@pytest.mark.parametrize(
    ("module", "printed"),
    [
        ("", "False False"),
        (NAMING, "True True"),
        (NAMING + "import notes.models", "True True"),
        (NAMING + "import django; django.setup()", "False True"),
    ],
    ids=["no Django", "names the settings", "imports models", "sets Django up itself"],
)
@pytest.mark.nightly(after=1)
def test_django_is_set_up_if_the_module_leaves_that_to_the_worker(place, module, printed):
    del place["env"]["DJANGO_SETTINGS_MODULE"]
    (place["cwd"] / "own.py").write_text(f"{module}\nfrom background import app\n")
    assert run(place, "-c", LOAD) == f"{printed}\n"


EARLY = "from {} import app\n@app.function\ndef early(): pass\n"


@pytest.mark.parametrize(
    "modules",
    [
        {"own": "import flo\napp = flo.App(edition=2)\nimport jobs", "jobs": EARLY.format("own")},
        {"own": EARLY.format("background")},
    ],
    ids=["makes the app", "imports the app"],
)
@pytest.mark.nightly(after=1)
def test_functions_before_the_import_of_models_are_defined_once(place, modules):
    for name, code in modules.items():
        (place["cwd"] / f"{name}.py").write_text(code + "\nimport notes.models" * (name == "own"))
    assert run(place, "-c", LOAD.replace('"read"', '"early"')) == "True True\n"

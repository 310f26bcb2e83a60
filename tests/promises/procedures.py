"""Runs the pages of releases whose commands need nodes or a worker started between them.

The headings here are those of 0.12.0. Later releases have theirs in their own tests/docs.
"""

import asyncio
import runpy
import subprocess
import sys
import time

import httpx

from tests.docs.backup import run_cases, run_continuous
from tests.docs.conftest import Site
from tests.docs.console import TIMEOUT_S, commands, run_command
from tests.docs.operations import Step, found_three, machines_for, run_story
from tests.docs.pages import blocks
from tests.support.led_cluster import led_cluster

CONTINUOUS = ("Continuous backup", "Restore to yesterday 14:05")
STORIES: dict[str, list[Step]] = {
    "begun by one node": [
        "add-node: From one node to three",
        "add-node: Add a node",
        "replicas: More replicas",
        "replicas: Fewer replicas",
        "remove-node: A running node",
        lambda machines: machines.kill(4),
        "remove-node: A dead node",
        "remove-node: When it is refused",
        "remove-node: Only for a while",
        lambda machines: machines.lose_disk(1),
        "replace-disk: With `--join` and `--id`",
    ],
    "founded by three": [
        found_three,
        lambda machines: machines.lose_disk(3),
        "replace-disk: With the same command",
        "address-and-zone: Zones",
        "address-and-zone: An address",
        "replace-machine: While the old one runs",
        lambda machines: machines.kill(2),
        "replace-machine: When the old one is dead",
    ],
}


def operations(folder, programs, directory, stories=STORIES):
    for name, steps in stories.items():
        (directory / name).mkdir()
        with machines_for(folder, programs, directory / name) as machines:
            run_story(steps, machines)


def backup(page, programs, directory, continuous=CONTINUOUS, last="One node left"):
    run_cases(page, continuous, last, programs, directory)
    asyncio.run(run_continuous(page, continuous, programs, directory))


def membership(page, programs, directory):
    test = runpy.run_path(str(page.parents[2] / "tests/docs/test_operations_pages.py"))
    operations(page, programs, directory, test["STORIES"])


def later_backup(page, programs, directory):
    test = runpy.run_path(str(page.parents[2] / "tests/docs/test_backup_page.py"))
    backup(page, programs, directory, test["CONTINUOUS"], test["LAST"])


def first_ironflow_function(page, programs, directory):
    program, console, *_ = blocks(page, page.parent)
    (command,) = commands(console)
    with led_cluster(directory) as cluster:
        site = Site(tuple(cluster.client_ports.values()), directory, programs)
        url = site.translate("http://localhost:9123")
        settings = {**site.environment(), "IRONFLOW_SERVER_URL": url}
        deadline = time.monotonic() + TIMEOUT_S
        with subprocess.Popen([sys.executable, "-c", program.text], env=settings) as worker:
            try:
                while not httpx.get(f"{url}/api/v1/workers", timeout=TIMEOUT_S).json()["workers"]:
                    assert time.monotonic() < deadline, "the worker has not registered"
                    time.sleep(0.1)
                run_command(command, site)
            finally:
                worker.kill()


RUNNERS = {
    "docs/backup.md": backup,
    "docs/ironflow.md": first_ironflow_function,
    "docs/operations": operations,
    "docs/compatibility/ironflow.md": first_ironflow_function,
    "docs/operate/backup.md": later_backup,
    "docs/operate/membership.md": membership,
}

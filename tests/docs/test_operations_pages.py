"""Two clusters go through all sections of docs/operations/."""

from pathlib import Path

import pytest

from tests.docs.operations import Step, found_three, machines_for, run_story, sections
from tests.docs.pages import ROOT

FOLDER = ROOT / "docs" / "operations"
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


def test_every_section_is_in_a_story() -> None:
    told = {step for story in STORIES.values() for step in story if isinstance(step, str)}
    assert told == sections(FOLDER).keys()


@pytest.mark.early
@pytest.mark.timeout(900)
@pytest.mark.parametrize("story", STORIES)
def test_the_commands_print_what_stands_below_them(
    story: str, programs: Path, tmp_path: Path
) -> None:
    with machines_for(FOLDER, programs, tmp_path) as machines:
        run_story(STORIES[story], machines)

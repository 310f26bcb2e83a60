"""Two clusters go through all sections of docs/operate/membership.md."""

from pathlib import Path

import pytest

from tests.docs.operations import Step, found_three, machines_for, run_story, sections
from tests.docs.pages import ROOT

PAGE = ROOT / "docs" / "operate" / "membership.md"
ALONE = "flo node --listen 10.0.0.1:9000 --data-dir /var/lib/flo --secret-file /etc/flo/secret"
STORIES: dict[str, list[Step]] = {
    "begun by one node": [
        lambda machines: machines.start_all([ALONE]),
        "membership: From one node to three",
        "membership: Add a node",
        "membership: More replicas",
        "membership: Fewer replicas",
        "membership: Remove a node",
        lambda machines: machines.kill(4),
        "membership: Remove a dead node",
        "membership: Too few nodes",
        "membership: Drain a node",
        lambda machines: machines.lose_disk(1),
        "membership: A node without a cluster list",
    ],
    "founded by three": [
        found_three,
        lambda machines: machines.lose_disk(3),
        "membership: Replace a lost disk",
        "membership: Zones",
        "membership: Change an address",
        "membership: Replace a machine",
        lambda machines: machines.kill(2),
        "membership: Replace a dead machine",
    ],
}


def test_every_section_is_in_a_story() -> None:
    told = {step for story in STORIES.values() for step in story if isinstance(step, str)}
    assert told == sections(PAGE).keys()


@pytest.mark.early
@pytest.mark.timeout(900)
@pytest.mark.parametrize("story", STORIES)
def test_the_commands_print_what_stands_below_them(
    story: str, programs: Path, tmp_path: Path
) -> None:
    with machines_for(PAGE, programs, tmp_path) as machines:
        run_story(STORIES[story], machines)

"""The lists and indexes have what the pages of their releases show."""

import json
import re
from typing import cast

from tests.promises.snippets import index_of, read_index
from tests.promises.write import LISTS
from tests.support.old_release import OldRelease

FIRST = LISTS / "5df20b3.json"


def test_the_index_has_every_snippet(version, release):
    assert read_index(version) == index_of(release.source)


def test_the_list_has_every_object_that_the_pages_show(old_release: OldRelease) -> None:
    """Rows such as | `kv touch`, `kv persist` | `{"key", "ttl_ms"}`, null for none |."""
    answers = json.loads(FIRST.read_text())["answers"]
    text = (old_release.source / "docs" / "cli.md").read_text()
    rows = re.findall(r"^\| (`(?:kv|queue|stream) .*?) \| `(\{.*\})`", text, re.MULTILINE)
    assert len(rows) > 30
    for commands, shown in rows:
        first, *others = re.findall(r"`([a-z ]+)[^`]*`", commands)
        group = first.rpartition(" ")[0]
        for each in (first, *others):
            # In "`queue ack`, `nack`" the first word stands for both.
            command = f"{group} {each}" if f"{group} {each}" in answers else each
            keys = " ".join(_keys(answers, command))
            for key in re.findall(r'"(\w+)"', shown):
                assert re.search(rf"\b{key}\b", keys), f"{command}: {key}"


def test_the_list_has_the_status_document(old_release: OldRelease) -> None:
    text = (old_release.source / "docs" / "cluster-status.md").read_text()
    keys = " ".join(_keys(json.loads(FIRST.read_text())["answers"], "cluster_status of a client"))
    for row in re.findall(r"^\| (`.*?) \|", text, re.MULTILINE):
        for key in re.findall(r"`(\w+)", row):
            assert re.search(rf"\b{key}\b", keys) or key == "digest", key


def _keys(answers: dict[str, dict[str, object]], command: str) -> list[str]:
    """What the command printed, in all its runs."""
    runs = [name for name in answers if name.partition(" (")[0] == command.strip()]
    return [key for name in runs for key in cast("dict[str, str]", answers[name]["keys"])]

"""The file of `flo chaos --hurt`."""

import re

import pytest

from bench.chaos import hooks_faults
from bench.chaos.hooks_file import BYTES_MAX, HooksError, read
from tests.docs.pages import ROOT, blocks

HEAD = 'cluster = "c1"\n'
KILL = '[commands]\nkill = ["true", "{node}"]\nstart = ["true", "{node}"]\n'
FULL = """\
cluster = "c1"
timeout = "1m30s"
[commands]
cut = ["true", "{host}:{port}", "{peer} {peer.host}", "{{node}}", "{ a; }"]
heal = ["true"]
[nodes.1]
host = "é; rm {peer} $x"
port = 22
[nodes.2]
host = "b"
port = 23
"""


@pytest.fixture
def hooks_of(tmp_path):
    def written(content):
        path = tmp_path / "hooks.toml"
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        return read(path)

    return written


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_values_stay_text_however_the_file_was_saved(hooks_of, encoding, end):
    hooks = hooks_of(FULL.replace("\n", end).encode(encoding))
    hooks.check("c1", [1, 2])
    assert hooks.timeout_s == 90
    expected = ["true", "é; rm {peer} $x:22", "2 b", "{node}", "{ a; }"]
    assert hooks.arguments("cut", 1, 2) == expected


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("", "must name the target cluster"),
        ("cluster = 7\n" + KILL, "must name the target cluster"),
        (HEAD, "has no commands"),
        ("cluster = c1", "not valid TOML"),
        ("a = " + "[" * 5000, "not valid TOML"),
        (b"# \xe9\n", "not UTF-8"),
        ("#" * (BYTES_MAX + 1), "more than 64 KiB"),
        (HEAD + "timout = 3\n" + KILL, "did you mean timeout?"),
        (HEAD + 'kill = ["true"]', "belongs in the [commands] section"),
        (HEAD + KILL + "timeout = 3", "belongs above"),
        *((f"{HEAD}timeout = {t}\n{KILL}", "from 1 to 600") for t in ("0", "true", "inf", "[1]")),
        (HEAD + KILL + 'freze = ["true"]', "did you mean freeze?"),
        (HEAD + KILL + 'freeze = ["true", "{node}"]', "needs commands.thaw"),
        (HEAD + KILL + 'thaw = ["true"]', "nothing to undo: add freeze"),
        *((HEAD + KILL + f"stop = {c}", "list of strings") for c in ('"a b"', "[]", '["a", 1]')),
        (HEAD + KILL + 'stop = ["\\u0000"]', "NUL"),
        (HEAD + KILL + 'stop = ["true"]', "the same node each time"),
        (HEAD + KILL + 'stop = ["true", "{peer}"]', "only in commands.cut and commands.heal"),
        (HEAD + KILL + 'cut = ["true", "{node}"]', "needs {peer}"),
        (HEAD + KILL + "[nodes.one]", "a table named after a node id"),
        (HEAD + KILL + "[[nodes]]", "a table for each node"),
        (HEAD + KILL + "[nodes.1]\nnode = 1", "invalid variable name"),
        (HEAD + KILL + "[nodes.1]\nhost = []", "a string or an integer"),
        ('cluster = "c2"\n' + KILL, "points to another cluster"),
        (HEAD + KILL + "[nodes.4]", "not a cluster member: the members are 1, 2"),
        (HEAD + KILL + 'stop = ["true", "{host}"]\n[nodes.1]\nhost = "a"', "node 2 has no value"),
        (HEAD + KILL + 'stop = ["./missing.sh", "{node}"]', "not found or is not executable"),
    ],
    ids=lambda each: repr(each[-30:]),
)
def test_a_mistake_is_named(hooks_of, content, message):
    with pytest.raises(HooksError, match=re.escape(message)):
        hooks_of(content).check("c1", [1, 2])


def test_only_faults_with_commands_are_possible():
    found = hooks_faults.groups_with({"cut", "heal"})
    assert {group: list(kinds) for group, kinds in found.items()} == {"cut": ["cut a pair"]}
    assert "freeze and thaw" in hooks_faults.why_not("freeze")


def test_the_examples_of_the_manual_are_read(hooks_of):
    page = ROOT / "docs" / "reference" / "chaos.md"
    examples = [each.text for each in blocks(page) if "[commands]" in each.text]
    assert len(examples) == 2
    for hooks in map(hooks_of, examples):
        for name in hooks.commands:
            assert hooks.arguments(name, 1, 3)

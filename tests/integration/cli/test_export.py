"""`flo export`: the file, and going on with one that was interrupted."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from flo.cli import main
from tests.integration.cli.conftest import Document, Live
from tests.support.systems import linux_only


def everywhere(live: Live, *arguments: str) -> Result:
    """Runs `flo ARGUMENTS` in no certain namespace."""
    host, timeout = live.options[:2], live.options[4:]
    return CliRunner().invoke(main, [*host, *timeout, *arguments])


@pytest.fixture
def filled(live: Live) -> Live:
    """A namespace with a little of everything."""
    live.text("kv", "set", "greeting", "hallo")
    live.text("kv", "set", "greeting", "grüezi")
    live.text("kv", "set", "binary", "-", stdin=b"\xff\x00")
    live.text("queue", "enqueue", "mail", "to Ada", "to Alan")
    live.text("stream", "append", "events", "created", "-H", "source=shop")
    live.text("stream", "group", "read", "events", "billing", "worker-1")
    return live


def objects(lines: bytes) -> list[Document]:
    """What stands between the header and the end."""
    header, *found, end = (json.loads(line) for line in lines.splitlines())
    assert (header["type"], header["format"]) == ("flo-export", 1)
    assert end == {"type": "end", "objects": len(found)}
    return found


def test_an_object_on_each_line(filled: Live, tmp_path: Path) -> None:
    path = tmp_path / "all.jsonl"
    of = f"of namespace '{filled.namespace}'"
    assert filled.text("export", str(path)) == f"exported 11 objects {of}\n"
    found = objects(path.read_bytes())
    assert [each["type"] for each in found] == [
        *("key", "version", "key"),
        *("queue", "message", "message"),
        *("stream", "record", "group", "consumer", "pending"),
    ]
    assert found[0]["value_base64"] == "/wA="
    assert found[2]["value"] == "grüezi"
    assert "grüezi".encode() in path.read_bytes()
    assert objects(filled("export").stdout_bytes) == found
    assert objects(filled("export", "--prefix", "gre").stdout_bytes) == found[1:3]


def test_every_namespace_unless_one_is_named(live: Live, filled: Live) -> None:
    namespaces = {each["namespace"] for each in objects(everywhere(live, "export").stdout_bytes)}
    assert filled.namespace in namespaces


def test_a_file_that_was_cut_anywhere_becomes_whole(filled: Live, tmp_path: Path) -> None:
    whole, cut = tmp_path / "whole.jsonl", tmp_path / "cut.jsonl"
    filled.text("export", str(whole))
    data = whole.read_bytes()
    header = data.index(b"\n") + 1
    for size in (*range(header, len(data), 61), len(data) - 1, len(data)):
        cut.write_bytes(data[:size])
        assert filled.text("export", str(cut), "--resume").startswith("exported 11 objects of")
        assert cut.read_bytes() == data
    for size in (0, 5, header - 1):
        cut.write_bytes(data[:size])
        filled.text("export", str(cut), "--resume")
        assert cut.read_bytes()[header:] == data[header:]


def test_nothing_is_overwritten_without_being_asked(live: Live, tmp_path: Path) -> None:
    path = tmp_path / "all.jsonl"
    path.write_text("mine")
    refused = live("export", str(path))
    assert refused.exit_code == 2
    assert "--resume continues an interrupted export, --force replaces it" in refused.stderr
    assert path.read_text() == "mine"
    assert live.json("export", str(path), "--force") == {
        "file": str(path),
        "objects": 0,
        "bytes": path.stat().st_size,
    }


@pytest.mark.parametrize(
    ("content", "prefix", "message"),
    [
        (b"mine", "", "the file is not a Flo export"),
        (b"mine\n", "", "line 1: expected the header of an export, but the line is not JSON"),
        (b'{"type": "flo-export", "format": 2, "release": "7.0"}\n', "", "use Flo 7.0 or newer"),
        (b'{"type": "flo-export", "format": 1, "cluster_id": "x"}\n', "", "of cluster x, this one"),
        (b'{"type": "flo-export", "format": 1}\n', "a", "of all namespaces, not of"),
        (b'{"type": "flo-export", "format": 1}\n\xff\n', "", "line 2: the line is not UTF-8"),
    ],
)
def test_a_file_that_is_something_else_stays_as_it_is(
    live: Live, tmp_path: Path, content: bytes, prefix: str, message: str
) -> None:
    path = tmp_path / "other.jsonl"
    path.write_bytes(content)
    refused = everywhere(live, "export", str(path), "--resume", "--prefix", prefix)
    assert refused.exit_code == 2
    assert message in refused.stderr
    assert path.read_bytes() == content


def test_where_nothing_can_be_written(live: Live, tmp_path: Path) -> None:
    for arguments, message in (
        ((str(tmp_path),), "is a directory"),
        ((str(tmp_path / "no" / "file"),), "create it first"),
        ((str(tmp_path / "new"), "--resume"), "omit --resume"),
        (("--resume",), "--resume needs a file"),
    ):
        refused = live("export", *arguments)
        assert refused.exit_code == 2
        assert message in refused.stderr


@linux_only
def test_a_full_disk_is_told(filled: Live) -> None:
    refused = filled("export", "/dev/full", "--force")
    assert refused.exit_code == 3
    assert "cannot write /dev/full: No space left on device" in refused.stderr
    assert "--resume continues it" in refused.stderr

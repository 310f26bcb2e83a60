"""`flo import`: what `flo export` wrote, also as people and other tools may leave it."""

import gzip
import json
from collections.abc import Callable
from pathlib import Path
from uuid import uuid4

import pytest
from click.testing import Result

from flo.cli.transfer import import_file
from tests.integration.cli.conftest import Document, Live

HEADER = {"type": "flo-export", "format": 1, "cluster_id": "elsewhere", "at_ms": 1}


class Written:
    """An export that somebody else made, for the namespace of a test."""

    def __init__(self, live: Live, path: Path) -> None:
        self.live = live
        self.path = path
        self.header: Document = {**HEADER, "cluster_id": uuid4().hex}

    def key(self, name: str, value: str = "v", **more: object) -> Document:
        place = {"type": "key", "namespace": self.live.namespace, "key": name}
        return {**place, "version": 1, "at_ms": 1, "value": value, **more}

    def data(self, *objects: Document) -> bytes:
        end: Document = {"type": "end", "objects": len(objects)}
        return b"".join(json.dumps(each).encode() + b"\n" for each in (self.header, *objects, end))

    def bring(self, data: bytes, *arguments: str) -> Result:
        """Runs `flo import` with a file."""
        self.path.write_bytes(data)
        return self.live("import", str(self.path), *arguments)


@pytest.fixture
def written(live: Live, tmp_path: Path) -> Written:
    return Written(live, tmp_path / "all.jsonl")


def test_everything_comes_back_once(live: Live, written: Written) -> None:
    live.text("kv", "set", "greeting", "hello")
    live.text("queue", "enqueue", "mail", "to Ada")
    live.text("stream", "append", "events", "created")
    live.text("export", str(written.path))
    live.text("kv", "delete", "greeting")
    live.text("stream", "delete", "events", "--force")
    brought = live("import", str(written.path))
    assert (brought.exit_code, brought.stdout) == (1, "imported 3 objects\n")
    assert "queue 'mail' in namespace" in brought.stderr
    assert "1 objects already existed and were not changed, and 1 objects that" in brought.stderr
    assert live.text("kv", "get", "greeting") == "hello"
    assert live.json("import", str(written.path), "--overwrite") == {
        "file": str(written.path),
        "written": 4,
        "there": 1,
        "existing": 0,
        "left": 0,
        "expired": 0,
        "refused": 0,
    }
    assert live.text("queue", "dequeue", "mail") == "1\tto Ada\n"


@pytest.mark.parametrize(
    "change",
    [
        lambda data: b"\xef\xbb\xbf" + data,
        lambda data: data.replace(b"\n", b"\r\n"),
        lambda data: data + b"\n \r\n",
        lambda data: data.rstrip(b"\n"),
        lambda data: data.replace(b"\n", b"\n\n"),
        lambda data: data.replace(b": ", b":").replace(b", ", b","),
        gzip.compress,
    ],
    ids=["BOM", "CRLF", "blank end", "no last break", "blank lines", "no spaces", "gzip"],
)
def test_forms_that_tools_leave(written: Written, change: Callable[[bytes], bytes]) -> None:
    data = written.data(written.key("a", "grüezi"))
    brought = written.bring(change(data))
    assert (brought.exit_code, brought.stdout) == (0, "imported 1 objects\n"), brought.stderr
    assert written.live.text("kv", "get", "a") == "grüezi"
    assert written.live("import", stdin=change(data)).stdout.endswith("1 were there already\n")


def test_what_is_wrong_is_told_with_its_line(written: Written) -> None:
    one, two = written.key("a"), written.key("b")
    good = written.data(one, two)
    lines = good.splitlines(keepends=True)
    cases = {
        good.decode().encode("utf-16"): "line 1: the file is UTF-16: save it as UTF-8",
        b"".join(lines[1:]): "line 1: expected the header of an export",
        good.replace(b'"v"', '"ü"'.encode("latin-1")): "line 2: the line is not UTF-8",
        good.replace(b'"v"}', b'"v"', 1): "line 2: the line is not JSON",
        written.data(one, {**two, "ttl": 5}): "line 3: 'ttl' is not a field of a key",
        written.data(one, {**two, "type": "kee"}): "line 3: 'type' is 'kee': one of",
        written.data(one, {**two, "version": -1}): "line 3: 'version' is -1: an integer from 0 to",
        written.data(one, {**two, "key": ""}): "line 3: 'key' is empty",
        written.data(one, {**two, "value": 5}): "line 3: 'value' must be a string",
        lines[0]
        + lines[1]
        + lines[3]: "line 3: the end marker counts 2 objects, but the file has 1",
        b"": "line 1: the file is empty",
        good.replace(b"}\n", b"},\n"): "line 1: expected the header of an export",
        written.data(one, {**two, "key": "a\x00b"}): "line 3: 'key' contains a NUL",
        written.data(one, {**two, "key": "k" * 4090}): "line 3: namespace and name have more than",
        good + good: "line 5: unexpected data after the end",
        gzip.compress(good)[:-12]: "the compressed file is truncated or damaged",
        written.data().replace(b'"format": 1', b'"format": 9'): "this release reads format 1",
    }
    for data, message in cases.items():
        refused = written.bring(data)
        assert refused.exit_code == 3, message
        assert message in refused.stderr


def test_a_cut_file_is_noticed_before_anything_is_written(written: Written) -> None:
    data = written.data(written.key("a"), written.key("b"))
    for size in (data.rindex(b"\n", 0, -1) + 1, data.rindex(b"\n", 0, -1) - 9):
        refused = written.bring(data[:size])
        assert refused.exit_code == 2
        assert "complete it with `flo export --resume`" in refused.stderr
        assert written.live("kv", "get", "a").exit_code == 1
    brought = written.bring(data[:size] + b"\n", "--partial")
    assert "line 3: the line is not JSON" in brought.stderr
    cut = data[: data.index(b"\n", len(data) // 2) + 1]
    # What is compressed is only known to be cut at its end.
    refused = written.bring(gzip.compress(cut))
    assert refused.exit_code == 3
    assert "line 3: the file has no end marker" in refused.stderr
    assert written.live("import", "-", "--partial", stdin=cut).exit_code == 0


def test_a_line_that_is_too_long(written: Written, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(import_file, "LINE_BYTES_MAX", 300)
    refused = written.bring(written.data(written.key("a", "v" * 500)))
    assert "line 2: the line is longer than 300 bytes" in refused.stderr


def test_an_import_that_stopped_at_a_line_goes_on(written: Written) -> None:
    namespace = written.live.namespace
    queue: Document = {"type": "queue", "namespace": namespace, "queue": "q", "delivery": "lease"}
    queue |= {"visibility_ms": 1000, "max_attempts": 5, "last_seq": 3}
    objects: list[Document] = [queue]
    for seq in (1, 2, 3):
        message = {"type": "message", "namespace": namespace, "queue": "q", "seq": seq}
        message |= {"state": "ready", "delivery_count": 0, "priority": 0, "enqueued_at_ms": 1}
        objects.append({**message, "payload": f"m{seq}"})
    good = written.data(*objects)
    refused = written.bring(good.replace(b'"seq": 3', b'"seq": "3"'))
    assert "line 5: 'seq' is '3'" in refused.stderr
    assert "Earlier lines may have been imported" in refused.stderr
    written.bring(good)
    assert written.live.text("queue", "peek", "q", "--count", "9") == "1\tm1\n2\tm2\n3\tm3\n"


def test_names_that_are_out_of_order(written: Written) -> None:
    stream = {"type": "stream", "namespace": written.live.namespace, "last_id": "0-0"}
    refused = written.bring(written.data({**stream, "stream": "b"}, {**stream, "stream": "a"}))
    assert "line 3: stream 'a' in namespace" in refused.stderr
    assert "is out of order" in refused.stderr


def test_one_namespace_of_a_file(written: Written) -> None:
    other = {**written.key("a"), "namespace": "other"}
    brought = written.bring(written.data(other, written.key("a")))
    assert brought.stdout == "imported 1 objects\n"
    data = written.data(written.key("b1"), written.key("b2"), written.key("c"))
    assert written.bring(data, "--prefix", "b").stdout == "imported 2 objects\n"


def test_a_file_that_is_not_there(live: Live, tmp_path: Path) -> None:
    refused = live("import", str(tmp_path / "none"))
    assert refused.exit_code == 2
    assert "No such file" in refused.stderr


def test_what_no_node_takes_is_named(written: Written) -> None:
    refused = written.bring(written.data(written.key("_flo:mine")))
    assert refused.exit_code == 3
    assert "'_flo:mine': names that begin with '_flo:' are reserved" in refused.stderr
    assert "resumes it" not in refused.stderr
    refused = written.bring(written.data(written.key("large", "v" * ((16 << 20) + 1))))
    assert "'large': value of 16777217 bytes: at most 16777216" in refused.stderr

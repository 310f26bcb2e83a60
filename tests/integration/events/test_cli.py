"""`flo event`, and the blocking client."""

import json

from flo import App
from flo.sync import FloClient
from tests.integration.cli.conftest import Live


def test_events_are_emitted_and_listed(flo_cluster):
    live, app = Live(flo_cluster.endpoints), App(edition=2)
    assert live.json("event", "ls") == {"events": [], "more": False}
    app.function(name="fulfil", on="order.*")(lambda order: None)
    with FloClient(flo_cluster.endpoints, namespace=live.namespace) as client:
        client.new_worker(app).announce()
        first = client.emit("order.placed", {"id": 7}, key="7")
        client.stream.append("@events", b"no event")
        again = live("event", "emit", "order.placed", "--key", "7")
        assert again.stdout == f"{first.id}\n{first.runs['fulfil']}\tfulfil\n"
        assert "exists" in again.stderr
    about = ("--schema-version", "3", "--metadata", '{"by": "ada"}')
    other = live.json("event", "emit", "other", "-", *about, stdin=b'"\\u001b[2J"')
    (found,) = live.json("event", "ls", "other")["events"]
    assert (found["schema_version"], found["metadata"]) == (3, {"by": "ada"})
    assert (other["runs"], other["existed"]) == ({}, False)
    rows = [line.split("\t") for line in live.text("event", "ls").splitlines()]
    assert [(row[0], *row[2:4]) for row in rows] == [
        (other["id"], "other", "0"),
        (first.id, "order.placed", "1"),
    ]
    assert "\x1b" not in rows[0][4]
    assert live.json("event", "ls", "--limit", "1")["more"]
    (found,) = live.json("event", "ls", "order.*")["events"]
    assert (found["key"], found["runs"], found["data"]) == ("7", first.runs, {"id": 7})
    assert json.dumps(first.id) in live.text("stream", "read", "@events")
    for wrong, said in (
        (("a b",), "no spaces"),
        (("a", "{"), "not JSON"),
        (("a", "1e999"), "finite"),
        (("a", "--metadata", "[]"), "must be an object"),
        (("a", "--metadata", "{"), "--metadata is not JSON"),
    ):
        refused = live("event", "emit", *wrong)
        assert (refused.exit_code, said in refused.stderr) == (2, True), refused.stderr

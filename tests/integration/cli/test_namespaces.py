"""`flo namespace`, and counters as the commands of `flo kv` print them."""

from typing import cast

from tests.integration.cli.conftest import Document, Live


def settings_of(live: Live) -> Document | None:
    document = live.json("namespace", "list", "--limit", "1000")
    found = cast("list[Document]", document["namespaces"])
    return next((each for each in found if each["namespace"] == live.namespace), None)


def test_the_history_of_a_namespace_has_a_bound(live: Live) -> None:
    assert settings_of(live) is None
    live.text("kv", "set", "a", "1")
    expected = {"namespace": live.namespace, "history_bytes": 65536, "complete": True}
    assert settings_of(live) == expected
    live.text("kv", "set", "a", "2")
    assert live.text("kv", "history", "a").count("\n") == 2

    assert live.text("namespace", "set", live.namespace, "--history-bytes", "0") == "set\n"
    assert settings_of(live) == {**expected, "history_bytes": 0}
    live.text("kv", "set", "a", "3")
    assert live.text("kv", "history", "a").count("\n") == 1
    live.text("kv", "delete", "a")
    assert live("kv", "history", "a").exit_code == 1

    document = live.json("namespace", "set", live.namespace, "--history-bytes", "1.5MiB")
    assert document == {"namespace": live.namespace, "history_bytes": 3 << 19}
    lines = live.text("namespace", "list", "--limit", "1000").splitlines()
    assert f"{live.namespace}  1536 KiB" in lines


def test_a_size_that_is_none_is_refused(live: Live) -> None:
    for size in ("much", "-1", "5 parsecs", "2000GiB"):
        refused = live("namespace", "set", "cache", "--history-bytes", size)
        assert refused.exit_code == 2
        assert size in refused.stderr


def test_counters_look_like_numbers(live: Live) -> None:
    live.text("kv", "set", "day", "24-12-18")
    refused = live("kv", "incr", "day")
    assert (refused.exit_code, refused.stdout) == (3, "")
    assert "text" in refused.stderr
    live.text("kv", "incr", "n", "--by", "-6")
    live.text("kv", "set", "plain", "-", stdin=b"\xfa" + b"\xff" * 7)

    assert live.text("kv", "get", "n") == "-6"
    assert live.text("kv", "mget", "day", "n") == "day\t24-12-18\nn\t-6\n"
    assert live.text("kv", "list", "n") == "n\t-6\n"
    assert live.text("kv", "history", "n").endswith("\t-6\n")
    assert live("kv", "get", "plain").stdout_bytes == b"\xfa" + b"\xff" * 7

    found = live.json("kv", "get", "n")
    version = found.pop("version")
    assert found == {"key": "n", "value_base64": "+v////////8=", "counter": -6}
    entry = {"found": True, **found, "version": version}
    assert live.json("kv", "mget", "n") == {"entries": [entry]}
    assert "counter" not in live.json("kv", "get", "plain")
    assert live.text("kv", "watch", "n", "--limit", "1") == "n\t-6\n"
    assert live.json("kv", "watch", "n", "--limit", "1")["counter"] == -6


def test_incr_adds_to_a_stored_integer_and_takes_a_ttl(live: Live) -> None:
    live.text("kv", "set", "stored", "5")
    assert live.text("kv", "incr", "stored") == "6\n"
    live.text("kv", "incr", "new", "--ttl", "60")
    assert 1000 < live.json("kv", "ttl", "new")["ttl_ms"] <= 60_000

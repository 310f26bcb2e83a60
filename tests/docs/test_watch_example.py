"""The manual's configuration is whole at every moment, also while its watch starts over."""

from types import SimpleNamespace

from flo import KVChange
from tests.docs.pages import ROOT, blocks


async def test_the_configuration_is_never_empty_or_half_loaded():
    page = ROOT / "docs" / "data" / "key-value.md"
    (example,) = [each.text for each in blocks(page) if "def follow_config" in each.text]
    current = KVChange("", None, 0, "", current=True)
    changes = [
        *(KVChange("a", b"1", 1, ""), KVChange("b", b"1", 2, ""), current),
        KVChange("", None, 0, "", compacted=True),
        *(KVChange("a", b"2", 4, ""), KVChange("c", b"2", 5, ""), current),
        KVChange("c", None, 6, ""),
    ]
    seen = []

    async def watch(**_):
        for change in changes:
            yield change
            if program["loaded"].is_set():
                seen.append(dict(program["config"]))

    program = {"client": SimpleNamespace(kv=SimpleNamespace(watch=watch))}
    exec(example[: example.index("await client.kv.put")], program)
    await program["follow_config"]()
    assert seen == [*[{"a": b"1", "b": b"1"}] * 4, {"a": b"2", "c": b"2"}, {"a": b"2"}]

"""Secrets as programs and operators use them. `test_secret_keys` has what happens to keys."""

import asyncio
import json

import pytest
from click.testing import CliRunner

import flo.sync
import flo.testing
from flo import App, Context, RunFailedError, ValidationError
from flo.cli import main
from flo.functions._store.secrets import reveal
from tests.integration.functions.kit import PATIENCE_S


async def test_each_task_reads_the_declared_secrets_anew(node, client, app):
    seen = []

    @app.function(secrets=["A", "UNSET"])
    async def waits(ctx: Context) -> None:
        seen.append(dict(ctx.options(attempts=1).secrets))
        await ctx.sleep("1h")

    @app.function(secrets="B")
    def blocks(ctx: flo.sync.Context) -> int:
        return len(ctx.secrets["B"])

    await client.secrets.set("A", "first")
    await client.secrets.set("B", "é" * (32 << 10))
    await client.with_namespace("other").secrets.set("UNSET", "of another namespace")
    node.serve(app)
    assert await client.call(blocks, timeout=PATIENCE_S) == 32 << 10
    run = await client.start(waits)
    await node.clock.advance(0)
    await client.secrets.set("A", "second")
    await node.clock.advance("1h")
    await run.result(PATIENCE_S)
    assert (seen[0], seen[-1]) == ({"A": "first"}, {"A": "second"})


def test_the_mapping_names_what_is_wrong_and_shows_no_value(app):
    @app.function(secrets=["A", "UNSET"], attempts=1)
    async def read(ctx: Context, name: str) -> list:
        with pytest.raises(TypeError):
            ctx.secrets["A"] = "other"
        return [ctx.secrets[name], repr(ctx.secrets), "B" in ctx.secrets, ctx.secrets.get("UNSET")]

    given = {"A": "hidden", "B": "undeclared"}
    assert flo.testing.run(read, "A", secrets=given) == ["hidden", "<Secrets ['A']>", False, None]
    for name, message in (("UNSET", "flo secret set UNSET"), ("B", "add it to secrets=")):
        with pytest.raises(RunFailedError, match=message):
            flo.testing.run(read, name, secrets=given)


def test_a_wrong_declaration_is_refused():
    async def durable(ctx: Context) -> None: ...

    for secrets, message in (
        (["a b"], "name must have"),
        (7, "name must have"),
        (map(str, range(65)), "64"),
    ):
        with pytest.raises(ValidationError, match=message):
            App(edition=2).function(secrets=secrets)(durable)
    with pytest.raises(ValidationError, match="add a `ctx: Context`"):
        App(edition=2).function(name="job", secrets=["A"])(lambda: None)


async def test_set_list_and_delete(client):
    secrets = client.secrets
    first = await secrets.set("a.b", "", description="why")
    await asyncio.gather(*(secrets.set("a", str(number)) for number in range(5)))
    second = await secrets.set("a.b", "v")
    assert (second.revision, second.description, second.created_ms) == (2, "why", first.created_ms)
    assert [(it.name, it.revision) for it in await secrets.list()] == [("a", 5), ("a.b", 2)]
    assert [await secrets.delete("a"), await secrets.delete("a")] == [True, False]
    assert await reveal(secrets._gateway, ["a", "a.b", "no name", "x" * 2000]) == {"a.b": "v"}
    for name, value in (
        *[(name, "v") for name in ("", "a..b", "a\n", "é", "x" * 129, None)],
        *[("a", value) for value in (b"hidden", None, "hidden\ud800", "hidden" * 11_000)],
    ):
        with pytest.raises(ValidationError) as refused:
            await secrets.set(name, value)
        assert "hidden" not in str(refused.value)


async def test_the_commands_and_the_blocking_client(node, client, tmp_path):
    (tmp_path / "pem").write_text("two\nlines\n")

    def flo_secret(*arguments, given=None):
        options = ["--host", node.endpoint, "secret"]
        ran = CliRunner().invoke(main, [*options, *arguments], input=given)
        assert "hidden" not in ran.output
        return ran.exit_code, ran.output

    def use():
        assert flo_secret("set", "A", "--description", "x", given="hidden\n") == (0, "revision 1\n")
        assert flo_secret("set", "B", "--file", str(tmp_path / "pem"))[0] == 0
        for arguments, given, message in (
            (["C", "hidden"], None, "cannot be an argument"),
            (["C=hidden"], None, "cannot be an argument"),
            (["C"], "", "stdin is empty"),
            (["C"], b"hidden\xff", "base64"),
            (["C"], "hidden" * 11_000, "too long"),
        ):
            code, output = flo_secret("set", *arguments, given=given)
            assert (code, message in output) == (2, True)
        with flo.sync.FloClient(node.endpoint) as blocking:
            assert blocking.secrets.set("C", "hidden").revision == 1
        assert [line[:3] for line in flo_secret("ls")[1].splitlines()] == ["A\t1", "B\t1", "C\t1"]
        listed = json.loads(flo_secret("list", "--format", "json")[1])
        assert listed["secrets"][0]["description"] == "x"
        assert flo_secret("delete", "C") == (0, "deleted\n")
        assert flo_secret("delete", "C")[0] == 1

    await asyncio.to_thread(use)
    assert await reveal(client.secrets._gateway, "ABC") == {"A": "hidden", "B": "two\nlines\n"}

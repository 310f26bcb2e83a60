"""`flo key`, `flo audit`, and the options with which every command gets in."""

import asyncio
import json
import os

import pytest
from click.testing import CliRunner

from cluster.gate.refusals import not_served
from flo._util.api_keys import new_key
from flo.cli import main
from flo.cli.common import credentials
from flo.cli.common.settings import Settings
from flo.cli.config.load import load
from flo.cli.import_redis.command import _node_urls
from flo.cli.import_redis.servers import ImportFailedError, RedisConnection
from flo.wire.messages.access import (
    AccessKeyRemove,
    AccessKeysChanged,
    AuditPage,
    AuditRead,
    AuditRow,
    Auth,
)
from flo.wire.messages.core import Done
from tests.access.certificates import Authority
from tests.access.kit import PATIENCE_S, ROOT_KEY, SECRET, running
from tests.support.waiting import until
from tests.unit.client.fake_node import FakeCluster


@pytest.fixture(autouse=True)
def _here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in [each for each in os.environ if each.startswith("FLO_")]:
        monkeypatch.delenv(name)
    (tmp_path / "secret").write_bytes(SECRET + b"\n" + b"a former secret " * 4 + b"\n")
    (tmp_path / "key").write_text("flo_file\n")
    (tmp_path / "short").write_text("short")
    (tmp_path / "long").write_text("x" * 5000)


def commands_at(host):
    """Runs `flo LINE`, and checks its exit code."""

    async def flo(line, code=0, **environment):
        arguments = ["--host", host, *line.split()]
        done = await asyncio.to_thread(CliRunner().invoke, main, arguments, env=environment)
        assert done.exit_code == code, (line, done.output, done.exception)
        return done

    return flo


async def test_from_the_first_key_to_its_removal(tmp_path):
    async with running(tmp_path) as nodes:
        flo = commands_at(nodes.endpoint())
        assert "the cluster is open" in (await flo("key list")).stderr
        made = await flo("key create web --allow write -n shop --expires 90d")
        (key,) = made.stdout.splitlines()
        assert "every client needs a key" in made.stderr
        assert "--secret-file" in made.stderr
        assert "Pass an API key with FLO_KEY" in (await flo("kv get a", 3)).stderr
        assert "No node answered" not in (await flo("doctor", 3)).stderr
        assert "withdrawn" in (await flo("kv get a --key flo_wrong", 3)).stderr
        await flo("kv set a 1 -n shop", FLO_KEY=key)
        await flo("kv set a 1 -n other --secret-file secret")
        assert "--namespace" in (await flo("kv get a", 3, FLO_KEY=key)).stderr
        assert "needs the right admin" in (await flo(f"--key {key} key list", 3)).stderr

        assert "--namespace" in (await flo("export all.jsonl", 3, FLO_KEY=key)).stderr
        assert not (tmp_path / "all.jsonl").exists()
        exported = await flo("export shop.jsonl -n shop", FLO_KEY=key)
        assert exported.stdout.startswith("exported 1 objects")
        seen = json.loads((await flo("namespace list --format json", FLO_KEY=key)).stdout)
        assert [each["namespace"] for each in seen["namespaces"]] == ["shop"]
        assert ": 1 node," in (await flo("cluster status", FLO_KEY=key)).stdout

        inside = {"FLO_SECRET_FILE": "secret", "FLO_NAMESPACE": "shop"}
        made = await flo("key create ops --allow admin --format json", **inside)
        ops = json.loads(made.stdout)
        assert ops == {"name": "ops", "key": ops["key"], "required": True, "unconfirmed": []}
        await flo("key create ops --allow read", 1, **inside)
        rows = [each.split("\t") for each in (await flo("key list", **inside)).stdout.splitlines()]
        assert [each[:3] for each in rows] == [["ops", "admin", "*"], ["web", "write", "shop"]]
        assert rows[1][5].startswith("in 89d")
        assert (await flo("key remove web", FLO_KEY=ops["key"])).output == "removed\n"
        await flo("key remove nobody", 1, **inside)
        await flo("kv get a -n shop", 3, FLO_KEY=key, **inside)
        audit = json.loads((await flo("audit --limit 2 --format json", **inside)).stdout)
        found = [(each["who"], each["action"], each["name"]) for each in audit["records"]]
        assert found == [("ops", "key.remove", "web"), ("(secret)", "key.create", "ops")]
        assert audit["more"]

        await flo("key require --off", **inside)
        assert "is open" in (await flo("key create new --allow read --keep-open")).stderr
        assert "including those that used new" in (await flo("key remove new")).stderr
        assert (await flo("key require")).output == "every client needs a key\n"


async def test_key_files_are_read_as_people_save_them_and_a_misplaced_key_is_not_shown(tmp_path):
    async with running(tmp_path) as nodes:
        flo, key = commands_at(nodes.endpoint()), await nodes.create_key("web")
        for encoding in ("utf-8-sig", "utf-16"):
            (tmp_path / "key").write_bytes(f"{key}\r\n".encode(encoding))
            await flo("kv set a 1 --key-file key")
    in_url = await commands_at(f"flo://:{key}@{nodes.endpoint()}")("kv get a", 2)
    printed = CliRunner().invoke(main, ["node", "--print-config"], env={"FLO_KEY_FILE": key})
    assert ("FLO_KEY" in in_url.output, "like an API key" in printed.output) == (True, True)
    assert key not in in_url.output + printed.output


def test_flo_up_refuses_the_variables_of_tls():
    ran = CliRunner().invoke(main, ["up"], env={"FLO_TLS_CERTIFICATE": "tls.crt"})
    assert (ran.exit_code, "unset FLO_TLS_CERTIFICATE" in ran.output) == (3, True)


async def test_with_the_secret_one_node_tells_of_the_others(tmp_path):
    async with running(tmp_path, 2, access="required") as nodes:
        flo = commands_at(nodes.endpoint())
        async with asyncio.timeout(PATIENCE_S):
            while True:
                shown = await flo("cluster status --secret-file secret --format json")
                status = json.loads(shown.stdout)
                if all(len(each["replicas"]) == 2 for each in status["partitions"]):
                    break
                await asyncio.sleep(0.1)
        found = [(each["reachable"], each["connected"]) for each in status["nodes"]]
        assert found == [(True, True), (False, True)]
        assert "was not contacted: without TLS" in status["nodes"][1]["error"]


async def test_options_for_tls_also_hold_for_the_target_of_an_import(tmp_path):
    authority = Authority(tmp_path)
    authority.client()
    tls = authority.server().config(client_ca=authority.path)
    async with running(tmp_path, tls=tls, access="required") as nodes:
        await until(lambda: not nodes.gate().is_behind)
        flo = commands_at(nodes.endpoint())
        own = "--tls-ca authority.pem --tls-cert client.pem --tls-key client.key"
        key = (await flo(f"key create web --allow write --secret-file secret {own}")).stdout
        variables = {"FLO_CLIENT_CERT": "client.pem", "FLO_CLIENT_CERT_KEY": "client.key"}
        await flo("kv set a 1", FLO_KEY=key, FLO_TLS_CA="authority.pem", **variables)
        untrusted = (await flo("kv get a --tls", 3)).stderr
        assert "--tls-ca" in untrusted
        assert "flo up" not in untrusted
        assert "--tls" in (await flo("kv get a", 3)).stderr

        def ping(password):
            files = credentials.TlsFiles("authority.pem", "client.pem", "client.key")
            settings = Settings(nodes.endpoint(), "default", timeout_ms=5000)
            settings.credentials = credentials.Credentials(key.strip(), files)
            target = RedisConnection("Flo", _node_urls(settings), PATIENCE_S, password)
            try:
                return target.call("DBSIZE")
            finally:
                target.close()

        assert await asyncio.to_thread(ping, key.strip()) == 0
        with pytest.raises(ImportFailedError, match="does not accept"):
            await asyncio.to_thread(ping, "flo_wrong")


async def test_late_nodes_are_named_and_texts_stay_text():
    def script(request):
        if isinstance(request.body, AuditRead):
            return AuditPage((AuditRow(1, "a", "", "flo", 1, "b", "\x1b[2J", "c\nd", ""),), None)
        return (
            AccessKeysChanged(True, (2, 3)) if isinstance(request.body, AccessKeyRemove) else None
        )

    async with FakeCluster() as fake:
        fake.nodes[0].script = script
        flo = commands_at(fake.endpoints)
        said = (await flo("key remove web")).stderr
        assert "nodes 2, 3 have not confirmed" in said
        assert "Repeat the command" in said
        assert "\t\\x1b[2J\tc\\nd\t" in (await flo("audit")).stdout


async def test_a_node_of_an_earlier_release_is_to_be_upgraded():
    async with FakeCluster() as fake:
        unknown = not_served("this")
        fake.nodes[0].script = lambda it: (
            unknown if type(it.body) in (AuditRead, AccessKeyRemove) else None
        )
        for line in ("audit", "key remove web"):
            assert "upgrade all nodes" in (await commands_at(fake.endpoints)(line, 3)).stderr


ALL = {"FLO_KEY": "flo_variable", "FLO_KEY_FILE": "key", "FLO_SECRET_FILE": "secret"}


@pytest.mark.parametrize(
    ("options", "environment", "sent"),
    [
        ("--api-key flo_flag", ALL, ["flo_flag"]),
        ("--key flo_flag", ALL, ["flo_flag"]),
        ("--key-file key", ALL, ["flo_file"]),
        ("--secret-file secret", ALL, [ROOT_KEY]),
        ("", ALL, ["flo_variable"]),
        ("", {**ALL, "FLO_KEY": ""}, ["flo_file"]),
        ("", {"FLO_SECRET_FILE": "secret"}, [ROOT_KEY]),
        ("", {"FLO_SECRET_FILE": "missing"}, []),
    ],
)
async def test_which_key_is_sent(options, environment, sent):
    async with FakeCluster() as fake:
        (node,) = fake.nodes
        node.script = lambda request: Done() if isinstance(request.body, Auth) else None
        done = await commands_at(node.address)(f"kv set a 1 {options}", **environment)
        assert list({each.body.key.decode() for each in node.of_type(Auth)}) == sent
        assert done.stderr == ""


KEY = new_key()


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("kv get a --api-key=", "is empty"),
        ("--key k run cancel --function f --api-key KEY", "--key and --api-key each"),
        ("kv get a --key=", "is empty"),
        ("kv get a --key x --secret-file secret", "--key and --secret-file each specify"),
        ("kv get a --key-file missing", "cannot read missing"),
        ("kv get a --key-file KEY", "cannot read the file"),
        ("kv get a --key-file long", "longer than 4096"),
        ("kv get a --key-file secret", "2 lines"),
        ("kv get a --secret-file short", "not a valid cluster secret"),
        ("kv get a --tls-ca key", "no PEM certificate"),
        ("kv get a --tls-ca missing", "No such file"),
        ("kv get a --tls-key key", "pass --tls-cert"),
        ("kv get a --tls-cert key", "without a password"),
        ("run start f --key KEY", "is an API key: pass it with --api-key"),
        ("event emit e --key KEY", "is an API key: pass it with --api-key"),
        ("key create web", "--allow"),
        ("key create web --allow read --expires 0", "less than"),
    ],
)
async def test_mistakes(line, said):
    async with FakeCluster() as fake:
        refused = await commands_at(fake.endpoints)(line.replace("KEY", KEY), 2)
    assert said in refused.stderr
    assert KEY not in refused.stderr


@pytest.mark.parametrize("line", ["run start f", "run cancel", "event emit e", "workflow start w"])
def test_an_api_key_and_an_idempotency_key_are_kept_apart(line):
    group, name, *rest = line.split()
    command = main.loaders[group]().commands[name]
    context = command.make_context(name, [*rest, "--key", "k", "--api-key", KEY])
    assert (context.params["key"], context.obj.key_flags) == ("k", {"--api-key": KEY})


async def test_the_secret_is_not_sent_to_another_machine(monkeypatch):
    monkeypatch.setattr(credentials, "own_addresses", lambda _: [])
    async with FakeCluster() as fake:
        flo = commands_at(fake.endpoints)
        refused = await flo("kv set a 1 --secret-file secret", 2)
        assert "not sent to another machine without TLS" in refused.stderr
        await flo("kv set a 1", FLO_SECRET_FILE="secret")
        assert not fake.nodes[0].of_type(Auth)


def test_a_node_takes_the_secret_from_before_its_command():
    settings = Settings(key_flags={"--secret-file": "secret", "--key": KEY})
    chosen = load(["node"], settings.given({"node.secret_file": None}))
    assert chosen["node.secret_file"].value == "secret"
    assert KEY not in repr(settings)

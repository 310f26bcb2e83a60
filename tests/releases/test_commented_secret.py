"""Release 0.12.0 and the present one with the same key and secret files, which have comments."""

import asyncio
import json
from ast import literal_eval

from cluster.control.keyring import Keyring
from cluster.peers.secret import checked_key
from flo import FloClient
from flo._rpc.auth import ApiKeyConnector
from flo._rpc.connection import TcpConnector
from flo._rpc.endpoints import Endpoint
from flo._util.api_keys import root_key_of_file
from flo.wire.messages.core import CallContext
from flo.wire.messages.secret import SecretBytes, SecretDecrypt, SecretEncrypt
from tests.integration.kit import eventually
from tests.releases.upgraded import Upgraded
from tests.support.key_files import COMMENT, KEY, OTHER, saved_forms
from tests.support.old_release import PRESENT

CONTENT = COMMENT + b"\n" + KEY
OPENS_AND_SEALS = """
import ast, sys
from cluster.control.keyring import Keyring
from cluster.errors import ConfigError
from cluster.peers.secret import checked_key

for (secret, key), wrapped, sealed in ast.literal_eval(sys.stdin.read()):
    try:
        keyring = Keyring(secret, checked_key(key))
    except ConfigError:
        continue
    keyring.learn(wrapped)
    assert keyring.open(b"n", b"s", sealed) == b"new", (secret, key)
    print((secret, key, keyring.seal(b"n", b"s", b"old")))
"""


def test_each_release_decrypts_what_the_other_encrypts_with_any_form_of_file(release_0_12):
    contents = [each.strip() for each in saved_forms(KEY)]
    contents += [COMMENT, COMMENT + b"\n#" + KEY, CONTENT + b"\n" + OTHER]
    given = []
    for files in [pair for each in contents for pair in ((each, None), (None, each))]:
        keyring = Keyring(*files)
        given.append(
            (files, (keyring.for_legacy_nodes or ())[1:], keyring.seal(b"n", b"s", b"new"))
        )
    ran = release_0_12.python("-c", OPENS_AND_SEALS, given=repr(given))
    assert ran.returncode == 0, ran.stderr
    assert len(ran.stdout.splitlines()) > len(contents)
    for secret, key, sealed in map(literal_eval, ran.stdout.splitlines()):
        assert Keyring(secret, checked_key(key)).open(b"n", b"s", sealed) == b"old", (secret, key)


async def ask(cluster, node, body):
    """The response of this very node."""
    connector = ApiKeyConnector(TcpConnector(), root_key_of_file(CONTENT))
    endpoint = Endpoint("127.0.0.1", cluster.client_ports[node])
    channel = await connector.connect(endpoint, lambda *_: None)
    try:
        return await channel.send(body, CallContext())
    finally:
        channel.close("done")


async def check_all_nodes(cluster, sealed):
    """All are connected and have caught up, and each opens what any has sealed so far."""
    async with FloClient(cluster.endpoints, key=root_key_of_file(CONTENT)) as client:

        async def is_whole():
            statuses = [await client.cluster_status(at) for at in cluster.endpoints.split(",")]
            return all(
                not each["vitals"]["missing"]
                and not each["vitals"]["lacks_keys"]
                and all(row["leader"] for row in each["partitions"])
                for each in statuses
            )

        await eventually("all nodes are connected", is_whole)
        assert (await client.kv.incr("rounds")).value == len(sealed) // 3 + 1
    for node in (1, 2, 3):
        (value,) = await ask(cluster, node, SecretEncrypt(b"default", b"S", b"v"))
        sealed.append(value)
    for node in (1, 2, 3):
        for each in sealed:
            assert await ask(cluster, node, SecretDecrypt(b"default", b"S", each)) == SecretBytes(
                b"v"
            )


async def test_a_cluster_with_a_commented_secret_upgrades_node_by_node(release_0_12, tmp_path):
    path, sealed = tmp_path / "secret", []
    path.write_bytes(CONTENT + b"\n")
    secret = ("--secret-file", str(path))
    cluster = Upgraded(dict.fromkeys((1, 2, 3), release_0_12), tmp_path, partitions=1)
    cluster.options = dict.fromkeys((1, 2, 3), (*secret, "--access", "required"))
    with cluster:
        await check_all_nodes(cluster, sealed)
        await cluster.flo(*secret, "key", "list")
        for node in (2, 1, 3):
            await cluster.restart(node, PRESENT)
            await check_all_nodes(cluster, sealed)
        ran = await asyncio.to_thread(
            release_0_12.flo, "--host", cluster.endpoints, *secret, "key", "list"
        )
        assert ran.returncode == 0, ran.stderr
        status = json.loads(await cluster.flo(*secret, "--format", "json", "cluster", "status"))
        assert "key_file_comment" in [each["code"] for each in status["findings"]]

        path.write_bytes(KEY)
        await cluster.restart(1, PRESENT)
        await check_all_nodes(cluster, sealed)


async def test_a_new_node_joins_an_old_one_with_a_commented_secret(release_0_12, tmp_path):
    (tmp_path / "secret").write_bytes(CONTENT)
    cluster = Upgraded({1: release_0_12}, tmp_path, nodes=1, partitions=1)
    cluster.options = dict.fromkeys((1, 2), ("--secret-file", str(tmp_path / "secret")))
    with cluster:
        await cluster.join()
        assert "has joined the cluster" in cluster.log(2)

"""Commands can be told which cluster to expect."""

import pytest
from click.testing import CliRunner

from flo import ConnectionFailedError
from flo.cli import main
from flo.cli.common.settings import Settings
from flo.cli.import_redis.command import _node_urls
from flo.sync import FloClient
from tests.unit.cli.served import ServedCluster

OTHER = "0" * 32


def test_a_command_uses_only_the_cluster_that_is_named(cluster, run):
    assert run("--cluster-identity", cluster.identity, "kv", "incr", "key").stdout == "1\n"
    refused = run("kv", "incr", "key", "--cluster-identity", OTHER)
    assert refused.exit_code == 3
    assert f"its identity is {cluster.identity}, not {OTHER}" in refused.stderr
    assert "flo up" not in refused.stderr
    assert len(cluster.store.executed) == 1


@pytest.mark.parametrize(
    ("value", "exit_code", "says"),
    [(OTHER, 3, "another cluster"), ("prod", 2, "[client.cluster_identity: FLO_CLUSTER_IDENTITY]")],
)
def test_the_environment_names_it_too(cluster, value, exit_code, says):
    environment = {"FLO_HOST": cluster.endpoints, "FLO_CLUSTER_IDENTITY": value}
    ran = CliRunner().invoke(main, ["kv", "incr", "key"], env=environment)
    assert (ran.exit_code, cluster.store.executed) == (exit_code, [])
    assert says in ran.stderr


def test_the_blocking_client_takes_it(cluster):
    with FloClient(cluster.endpoints, cluster_identity=cluster.identity) as client:
        assert client.health().cluster_identity == cluster.identity
    with pytest.raises(ConnectionFailedError, match="another cluster"):
        FloClient(cluster.endpoints, cluster_identity=OTHER).connect()


def test_an_import_from_redis_leaves_out_the_node_of_another_cluster():
    with ServedCluster(2) as ours, ServedCluster() as other:
        for node in ours.cluster.nodes:
            node.status = {"nodes": [{"client_address": other.cluster.endpoints}]}
        host = f"{other.cluster.endpoints},{ours.cluster.endpoints}"
        urls = _node_urls(Settings(host=host, namespace="default", timeout_ms=60_000))
    assert urls == [f"redis://{node.address}" for node in ours.cluster.nodes]

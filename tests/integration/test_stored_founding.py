"""A start that leaves out partitions or replication takes them from the data directory."""

import tomllib

import pytest
from click.testing import CliRunner

from cluster import Node, NodeConfig
from cluster.assembly.bootstrap import founding_options, open_directory
from cluster.control.bootstrap_config import FoundingMismatch
from cluster.repair.advice import RepairAdvice
from cluster.testing import HOST, free_ports
from flo import FloClient
from flo.cli import main
from flo.cli.config.load import SettingSources, load
from flo.cli.node import NODE_TABLES, build_config

MEMBERS = ",".join(f"{n}={HOST}:{n}" for n in range(1, 5))


def opened(folder, **settings):
    """The configuration that `flo node` runs with."""
    settings |= {"data_dir": folder, "id": 1, "cluster": MEMBERS}
    flags = {f"node.{name}": str(value) for name, value in settings.items()}
    config, directory = open_directory(
        build_config(load(NODE_TABLES, SettingSources(flags, {}, None)))
    )
    directory.close()
    return config


@pytest.fixture
def founded(tmp_path):
    opened(tmp_path, partitions=2, replication=4)
    return tmp_path


def test_flo_node_takes_both_from_the_directory(founded):
    config = opened(founded)
    assert (config.partition_count, config.replication) == (2, 4)


@pytest.mark.parametrize("given", [{"partitions": 8}, {"replication": 3}])
def test_another_value_is_refused_even_if_it_is_the_default(founded, given):
    with pytest.raises(FoundingMismatch, match="differs"):
        opened(founded, **given)


def test_the_printed_configuration_has_them(founded):
    command = ["node", "--data-dir", str(founded), "--id", "1", "--cluster", MEMBERS]
    printed = tomllib.loads(CliRunner().invoke(main, [*command, "--print-config"]).stdout)["node"]
    assert (printed["partitions"], printed["replication"]) == (2, 4)


def test_the_advice_to_empty_the_directory_names_them(founded):
    config = opened(founded)
    advice = RepairAdvice(config, "flo node", None, founding_options(config)).how_to_repair()
    assert "flo node --partitions 2 --replication 4\n" in advice


async def test_an_embedded_node_serves_its_data(tmp_path):
    listen, peer = (f"{HOST}:{port}" for port in free_ports(2))
    for count, given in enumerate([{"partition_count": 3}, {}], 1):
        config = NodeConfig(tmp_path, listen=listen, peer_listen=peer, **given)
        async with Node(config) as node, FloClient(node.endpoint) as client:
            await node.ready()
            assert (await client.cluster_status())["partition_count"] == 3
            for key in "abcdef":
                assert (await client.kv.incr(key)).value == count

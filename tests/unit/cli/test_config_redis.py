"""`[redis] databases` in the file, in the environment, and in NodeConfig."""

import dataclasses

import pytest
from click.testing import CliRunner

from cluster.config.node import ConfigError, NodeConfig
from flo.cli import main
from flo.cli.config.load import SettingSources, load
from flo.cli.config.table import TABLES
from flo.cli.node import build_config

PAIRS = ((0, "a=b"), (15, "cache"))


def test_the_environment_is_printed_as_a_table_that_means_the_same(tmp_path):
    environment = {"FLO_REDIS_DATABASES": "15=cache, 0 = a=b"}
    text = CliRunner().invoke(main, ["node", "--print-config"], env=environment).stdout
    assert 'databases = { 15 = "cache", 0 = "a=b" }  # FLO_REDIS_DATABASES' in text
    (tmp_path / "flo.toml").write_text(text)
    for given in (
        SettingSources({}, environment, None),
        SettingSources({}, {}, str(tmp_path / "flo.toml")),
    ):
        assert build_config(load(TABLES, given)).redis_databases == PAIRS


@pytest.mark.parametrize(
    ("value", "problem"),
    [
        ('{ 16 = "a" }', "a number from 0 to 15"),
        ('{ five = "a" }', 'not "five=a"'),
        ("{ 5 = 6 }", "names in quotes"),
        ('{ 5 = "a,6=b" }', "without commas"),
        ('{ 5 = "" }', "printable text"),
        ('{ 5 = "a\\u0000" }', "printable text"),
        ('"5=a,5=b"', "twice"),
        ("16", "a table such as"),
    ],
)
def test_a_mistake_is_named_with_its_line(tmp_path, value, problem):
    file = tmp_path / "flo.toml"
    file.write_text(f"[redis]\ndatabases = {value}\n")
    done = CliRunner().invoke(main, ["node", "--config", str(file), "--print-config"])
    assert done.exit_code == 2
    assert problem in done.stderr
    assert "line 2" in done.stderr


def test_a_node_takes_a_mapping_or_pairs():
    config = NodeConfig("data", redis_databases=dict(PAIRS))
    assert config.redis_databases == dataclasses.replace(config).redis_databases == PAIRS


@pytest.mark.parametrize("given", [5, "5=cache", {"5": "a"}, {5: b"a"}, {5: "a" * 300}, [(5,)]])
def test_a_node_refuses_anything_else(given):
    with pytest.raises(ConfigError, match="redis_databases"):
        NodeConfig("data", redis_databases=given)

"""The settings of access and TLS: in the file, the environment and the options of `flo node`."""

import tomllib

import pytest
from click.testing import CliRunner

from cluster import Address, ConfigError, NodeConfig, TlsConfig
from flo.cli import main
from flo.cli.config.load import SettingSources, load
from flo.cli.node import NODE_TABLES, build_config

TLS = ("--tls-certificate", "a.pem", "--tls-key", "a.key")


def printed(*arguments, **environment):
    return CliRunner().invoke(main, ["node", *arguments, "--print-config"], env=environment)


def test_what_is_printed_configures_the_same_node(tmp_path):
    done = printed(
        *("--access", "required", "--secret-file", "s", "--plain-listen", "127.0.0.1:9001", *TLS),
        FLO_TRUSTED_NETWORKS="10.1.0.0/16 write shop, ::1 read",
        FLO_TLS_CLIENT_CA="ca.pem",
    )
    (tmp_path / "flo.toml").write_text(done.stdout)
    chosen = load(NODE_TABLES, SettingSources({}, {}, str(tmp_path / "flo.toml")))
    config = build_config(chosen, secret=b"s" * 32)
    assert (config.access, config.is_open) == ("required", False)
    assert config.tls == TlsConfig("a.pem", "a.key", "ca.pem")
    assert config.plain_listen == Address("127.0.0.1", 9001)
    networks = [(str(each.network), each.scope) for each in config.trusted_networks]
    assert networks == [("10.1.0.0/16", b"shop"), ("::1/128", b"")]


@pytest.mark.parametrize(
    ("arguments", "variable", "is_open"),
    [([], "", False), (["--open"], "0", True), ([], "true", True), ([], "0", False)],
)
def test_open_is_a_switch(arguments, variable, is_open):
    assert tomllib.loads(printed(*arguments, FLO_OPEN=variable).stdout)["node"]["open"] is is_open


@pytest.mark.parametrize(
    ("arguments", "environment", "says"),
    [
        ([], {"FLO_OPEN": "maybe"}, 'FLO_OPEN must be true or false, not "maybe"'),
        ([], {"FLO_ACCESS": "yes"}, "FLO_ACCESS must be optional or required"),
        (["--access", "required"], {}, "secret_file (--secret-file) [node.access: --access]"),
        (["--access", "required", "--secret-file", "s", "--open"], {}, "node.open: --open"),
        (["--trusted-networks", "10.0.0.1/8 read"], {}, "has host bits set"),
        (["--plain-listen", "127.0.0.1:9001"], {}, "for a node with [tls]"),
        ([*TLS, "--plain-listen", "127.0.0.1:9000"], {}, "plain_listen and listen both"),
        ([*TLS, "--plain-listen", "127.0.0.1:9123"], {}, "plain_listen and ironflow_port both"),
        (TLS[:2], {}, "[tls.certificate: --tls-certificate; tls.key: default]"),
        (["--tls-client-ca", "ca.pem"], {}, "needs both certificate"),
    ],
)
def test_a_mistake_is_named_with_its_source(arguments, environment, says):
    done = printed(*arguments, **environment)
    assert done.exit_code == 2
    assert says in done.stderr


def test_a_switch_in_the_file_is_no_text(tmp_path):
    (tmp_path / "flo.toml").write_text('[node]\nopen = "false"\n')
    done = printed("--config", str(tmp_path / "flo.toml"))
    assert 'line 2: node.open must be true or false, not "false"' in done.stderr


def test_an_embedded_node_refuses_other_objects_for_tls():
    with pytest.raises(ConfigError, match=r"must be a cluster\.TlsConfig, not bool"):
        NodeConfig("data", tls=True)

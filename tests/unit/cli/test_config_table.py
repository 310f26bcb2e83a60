"""The rows of the settings agree with the server and with each other."""

from dataclasses import fields
from inspect import signature

import pytest

from cluster.config import node as server
from cluster.config.http import HttpConfig
from cluster.config.membership import MEMBER_COUNT_MAX
from cluster.config.node import Limits, NodeConfig
from cluster.storage.wal_config import WalConfig
from cluster.util.addresses import NODE_ID_MAX
from flo.cli.config.setting import Setting, ValueType
from flo.cli.config.table import PARTITIONS_MAX, SETTINGS, TABLES

NUMBERS = (ValueType.WHOLE, ValueType.BYTES, ValueType.MILLISECONDS)
SERVERS_OWN = {"batch_bytes_max", "groups_max", "first_segment_bytes"}
"""Of the log, and no settings: they decide what data a node can read."""


def rows(table: str) -> list[Setting]:
    return [setting for setting in SETTINGS if setting.table == table]


@pytest.mark.parametrize(("table", "kind"), [("limits", Limits), ("wal", WalConfig)])
def test_each_field_of_the_server_has_a_row_with_its_default(
    table: str, kind: type[Limits] | type[WalConfig]
) -> None:
    defaults = {each.name: each.default for each in fields(kind)}
    if table == "wal":
        defaults = {name: value for name, value in defaults.items() if name not in SERVERS_OWN}
    assert {setting.field: setting.default for setting in rows(table)} == defaults
    for setting in rows(table):
        seconds = isinstance(setting.default, float)
        assert setting.kind is ValueType.SECONDS if seconds else setting.kind in NUMBERS


def test_each_parameter_of_a_node_has_a_row_with_its_default() -> None:
    parameters = dict(signature(NodeConfig).parameters)
    # `repair` has no effect, so it is no setting.
    for other in ("secret", "encryption_key", "repair", "tls", "limits", "wal", "http"):
        del parameters[other]
    for given_by_the_supervisor in ("machine", "member", "member_count", "public_listen"):
        del parameters[given_by_the_supervisor]
    settings = {setting.field: setting for setting in rows("node") + rows("redis")}
    del settings["secret_file"], settings["encryption_key_file"], settings["log_format"]
    del settings["log_level"]
    assert settings.pop("processes").most == MEMBER_COUNT_MAX
    assert set(settings) == set(parameters)
    for name, setting in settings.items():
        default = parameters[name].default
        if name not in ("data_dir", "ironflow_port"):  # An embedded node has no API unless asked.
            assert setting.default == (None if default in ((), "") else default)


def test_each_field_of_http_has_a_row_with_its_default() -> None:
    defaults = {each.name: each.default or None for each in fields(HttpConfig)}
    assert {setting.field: setting.default for setting in rows("http")} == defaults


def test_the_bounds_are_those_of_the_server() -> None:
    bounds = {setting.place: (setting.least, setting.most) for setting in SETTINGS}
    assert server.PARTITIONS_MAX == PARTITIONS_MAX
    assert bounds["node.partitions"] == (1, PARTITIONS_MAX)
    assert bounds["node.id"] == (1, NODE_ID_MAX)
    for size in bounds["wal.segment_bytes"]:
        WalConfig(segment_bytes=int(size))


def test_no_two_settings_share_a_name() -> None:
    for names in (
        [setting.place for setting in SETTINGS],
        [setting.environment for setting in SETTINGS],
        # No command has the options of both a node and a client.
        [(setting.flag, setting.table == "client") for setting in SETTINGS if setting.flag],
        # Errors of the server name them so.
        [setting.field for setting in SETTINGS if setting.table != "client"],
    ):
        assert len(names) == len(set(names))
    assert {setting.table for setting in SETTINGS} == set(TABLES)
    for setting in SETTINGS:
        assert setting.unset or setting.default is not None
        assert bool(setting.metavar) == bool(setting.flag and setting.kind is not ValueType.SWITCH)

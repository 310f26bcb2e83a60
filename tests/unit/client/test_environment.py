"""`FloClient.from_env` reads the variables of the command line."""

import os
import ssl

import pytest

from flo import FloClient, FloError
from flo._rpc.environment import client_arguments
from flo._util.api_keys import new_key
from flo.cli.config.load import settings_of


@pytest.fixture(autouse=True)
def variables(monkeypatch):
    monkeypatch.setattr(os, "environ", {})
    return os.environ


def test_empty_variables_give_the_defaults_of_the_command_line(variables):
    defaults = {each.name: each.default for each in settings_of(["client"])}
    variables.update({each.environment: "" for each in settings_of(["client"])}, FLO_KEY="")
    assert client_arguments({}) == {"endpoint": defaults["host"], "key": None, "tls": False}
    client = FloClient.from_env()
    assert client.namespace == defaults["namespace"]
    assert client._settings.timeout_ms == defaults["timeout_ms"]


def test_variables_are_read_and_arguments_override_them(variables, tmp_path):
    key, in_file = new_key(), new_key()
    (tmp_path / "key").write_text(f"# for the shop\n{in_file}\n")
    variables.update(FLO_HOST="a:1,b:2", FLO_NAMESPACE="shop", FLO_TIMEOUT_MS="2s", FLO_TLS="1")
    variables.update(FLO_KEY_FILE=str(tmp_path / "key"), FLO_CONFIG="flo.toml")
    read = {"endpoint": "a:1,b:2", "namespace": "shop", "timeout_ms": "2s", "tls": True}
    assert client_arguments({}) == read | {"key": in_file}
    variables.update(FLO_KEY=key)
    assert client_arguments({})["key"] == key
    given = {"endpoint": "c:3", "namespace": "n", "timeout_ms": 1, "tls": False, "key": None}
    assert client_arguments(given) == given


def test_a_file_of_authorities_implies_tls(variables, monkeypatch):
    monkeypatch.setattr(ssl, "create_default_context", lambda cafile: f"trusts {cafile}")
    variables.update(FLO_TLS_CA="ca.pem")
    assert client_arguments({})["tls"] == "trusts ca.pem"


# A new setting of the command line fails here until `from_env` reads it.
NAMES = [each.environment for each in settings_of(["client"]) if each.name != "format"]


@pytest.mark.parametrize("name", [*NAMES, "FLO_KEY", "FLO_CONFIG"])
def test_a_wrong_value_names_its_variable(variables, name):
    variables[name] = "not: this/" * 30 if name == "FLO_NAMESPACE" else "not: this"
    if name == "FLO_EMBEDDED":  # Any text is a path, but there must be no host too.
        variables["FLO_HOST"] = "127.0.0.1:1"
    with pytest.raises(FloError, match=name):
        FloClient.from_env()

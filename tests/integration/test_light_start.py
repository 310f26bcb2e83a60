"""What a new directory's node imports and stores, and features that it loads at first use."""

import re

import httpx
import pytest

from flo import ServerError
from flo.sync import FloClient
from tests.integration.opened_kit import SMALL, data, pid_of
from tests.support.ports import free_base_port
from tests.support.systems import linux_only
from tests.support.waiting import TIMEOUT_S, until_sync

__all__ = ["data"]
pytestmark = linux_only

UNUSED = """cryptography.exceptions email flo._rpc.caller flo.client flo.functions.run_types
    flo.stream_types flo.types flo.web lupa prometheus_client statistics"""
# While `slow` exists the client's import waits, and while `gone` exists no module is found.
INSTALLATION = """
import pathlib, sys, time
here = pathlib.Path(__file__).parent
class Finder:
    def find_spec(name, *_):
        while name == "flo.client" and (here / "slow").exists():
            (here / "waiting").touch()
            time.sleep(0.01)
        if name.startswith(("flo", "cluster", "cryptography")) and (here / "gone").exists():
            raise ModuleNotFoundError(name)
sys.meta_path.insert(0, Finder)
"""


def test_a_new_directory_is_small_and_its_node_imports_no_client(data, monkeypatch):
    monkeypatch.setenv("PYTHONVERBOSE", "1")
    log = data / "embedded" / "node.log"
    with FloClient.open(data, linger_s=0, timeout_ms=60_000) as client:
        client.kv.put("greeting", b"hello")
        imported = set(re.findall(r"^import '([\w.]+)'", log.read_text(), re.MULTILINE))
    assert "cluster.node" in imported
    assert imported & set(UNUSED.split()) == set()
    assert sum(each.stat().st_size for each in data.glob("[!e]*/**/*")) <= 4 << 20


@pytest.mark.nightly
def test_a_node_serves_while_a_feature_loads_or_cannot_be_loaded(data, tmp_path, monkeypatch):
    (tmp_path / "sitecustomize.py").write_text(INSTALLATION)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
    listen = f"127.0.0.1:{free_base_port(1)}"
    health = f"http://{listen}/health"
    with FloClient.open(data, linger_s=0, listen=listen, **SMALL) as client:
        pid = pid_of(data)
        (tmp_path / "gone").touch()
        remedy = "installation was replaced or deleted, restart the node"
        assert remedy in httpx.get(health, timeout=TIMEOUT_S).text
        with pytest.raises(ServerError, match=remedy):
            client.secrets.set("token", "value")
        assert client.kv.incr("count").value == 1

        (tmp_path / "gone").rename(tmp_path / "slow")
        with pytest.raises(httpx.ReadTimeout):
            httpx.get(health, timeout=httpx.Timeout(TIMEOUT_S, read=0.1))
        until_sync((tmp_path / "waiting").exists)
        assert client.kv.incr("count").value == 2

        (tmp_path / "slow").unlink()
        assert httpx.get(health, timeout=TIMEOUT_S).status_code == 200
        client.secrets.set("token", "value")
        assert pid_of(data) == pid

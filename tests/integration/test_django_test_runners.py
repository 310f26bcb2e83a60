"""A Django project's tests leave its directory alone."""

import subprocess
import sys
from importlib.util import find_spec

import pytest

from tests.integration.opened_kit import data
from tests.support.prerequisites import require
from tests.support.processes import child_environment

__all__ = ["data"]
pytestmark = pytest.mark.nightly

MEMBER = """{
    "directory": "data", "partitions": 1, "timeout_ms": 60_000, "limits": {"value_bytes_max": 1024},
    "listen": "no address", "peer_listen": "no address", "secret_file": "missing", "id": 3,
}"""
TESTS = """
import os, tempfile
from unittest import mock
from django.conf import settings
from django.test import SimpleTestCase
from flo import FloError
from flo.django import get_client
from flo.sync import FloClient

class Tests(SimpleTestCase):
    def test(self):
        assert get_client().kv.incr("n").value == 1
"""
OVERRIDES = """
        import shop
        assert shop.client is get_client()
        self.assertRaisesRegex(FloError, "1024", get_client().kv.put, "k", bytes(2000))
        get_client().secrets.set("TOKEN", "value")
        with self.settings(FLO_EMBEDDED=settings.FLO_EMBEDDED | {"directory": "./data"}):
            assert get_client().kv.incr("n").value == 2
        with self.settings(FLO_EMBEDDED={"directory": "named", "partitions": 1}):
            assert get_client().kv.incr("n").value == 1
        with self.settings(FLO_EMBEDDED=settings.FLO_EMBEDDED | {"directory": "named"}):
            assert get_client().kv.incr("n").value == 2
"""
DJANGO, PYTEST = "django test", "pytest tests.py --disable-plugin-autoload -p django"


@pytest.fixture
def run(data, tmp_path):
    def run(command, setting, more="", **variables):
        (tmp_path / "tmp").mkdir()
        (tmp_path / "settings.py").write_text(
            f"INSTALLED_APPS = ['shop']\nFLO_EMBEDDED = {setting}"
        )
        (tmp_path / "shop.py").write_text("import flo.django\nclient = flo.django.get_client()")
        (tmp_path / "tests.py").write_text(TESTS + more)
        variables |= {"DJANGO_SETTINGS_MODULE": "settings", "TMPDIR": str(tmp_path / "tmp")}
        options = {"cwd": tmp_path, "env": child_environment(**variables), "text": True}
        done = subprocess.run(
            [sys.executable, "-m", *command.split()], capture_output=True, **options
        )
        assert done.returncode == 0, done.stdout + done.stderr
        assert "Traceback" not in done.stderr
        assert not list(tmp_path.glob("tmp/flo-*"))
        return {each.parent.name for each in tmp_path.glob("*/embedded")}

    return run


@pytest.mark.parametrize("command", [DJANGO, PYTEST])
def test_tests_get_a_temporary_lone_node_unless_they_name_a_directory(run, command):
    require(command == DJANGO or find_spec("pytest_django"), "pytest-django")
    assert run(command, MEMBER, OVERRIDES) == {"named"}


def test_each_parallel_worker_has_its_own_node(run):
    both_at_once = """
        import glob, time
        open(f"{os.getpid()}.worker", "w").close()
        until = time.monotonic() + 60
        while len(glob.glob("*.worker")) < 2 and time.monotonic() < until:
            time.sleep(0.05)

class Others(Tests): pass
"""
    assert run(f"{DJANGO} --parallel 2", MEMBER, both_at_once) == set()


def test_the_variable_is_replaced_too(run):
    more = """
        assert FloClient.from_env().kv.incr("n").value == 2
        with tempfile.TemporaryDirectory() as own, mock.patch.dict(os.environ, FLO_EMBEDDED=own):
            with FloClient.from_env() as client:
                assert client.kv.incr("n").value == 1
"""
    in_settings = "None; import flo.sync; early = flo.sync.FloClient.from_env()"
    assert run(DJANGO, in_settings, more, FLO_EMBEDDED="data") == set()


@pytest.mark.parametrize(("command", "opened"), [(DJANGO, "named"), ("django check", "data")])
def test_the_setting_can_name_the_directory_for_tests(run, command, opened):
    assert run(command, {"directory": "data", "TEST": "named"}) == {opened}


@pytest.mark.parametrize(("setting", "variable"), [(MEMBER, ""), (None, "data")])
def test_a_subprocess_shares_the_temporary_directory(run, setting, variable):
    more = """
        import subprocess, sys
        command = [sys.executable, "-c", "import shop; print(shop.client.kv.incr('n').value)"]
        assert subprocess.check_output(command) == b"2\\n"
        if settings.FLO_EMBEDDED is None:
            own = os.environ | {"FLO_EMBEDDED": "fixtures/own"}
            assert subprocess.check_output(command, env=own) == b"1\\n"
"""
    assert run(DJANGO, setting, more, FLO_EMBEDDED=variable) == set()

"""What the fixture starts is the old release, also from a directory that has the present one."""

from pathlib import Path

import pytest

import flo
from bench.harness.cluster_view import wait_until_led
from tests.support.old_release import ROOT, MixedCluster, OldRelease


def test_its_programs_import_it(old_release: OldRelease, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(ROOT)
    monkeypatch.setenv("FLO_FORMAT", "json")
    text = "import flo, cluster; print(flo.__file__, cluster.__file__, input())"
    done = old_release.python("-c", text, given="hello")
    packages = [str(old_release.source / name / "__init__.py") for name in ("flo", "cluster")]
    assert (done.stdout.split(), done.stderr) == ([*packages, "hello"], "")
    assert old_release.flo("--version").stdout == "flo 0.1.0\n"
    assert not Path(flo.__file__).is_relative_to(old_release.source)


async def test_a_node_changes_its_release(old_release: OldRelease, tmp_path: Path) -> None:
    with MixedCluster({1: old_release}, tmp_path, nodes=1, partitions=1) as node:
        await wait_until_led(node)
        assert old_release.flo("--host", node.endpoints, "kv", "set", "a", "1").returncode == 0
        node.stop(1)
        node.old.clear()
        node.start(1)
        assert old_release.flo("--host", node.endpoints, "kv", "get", "a").stdout == "1"

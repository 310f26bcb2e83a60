"""The backups that releases have written are checked and restored."""

import asyncio
import json
import tarfile
from datetime import UTC, datetime, timedelta

import pytest

from tests.backup.client_kit import checked, cluster_of, flo
from tests.releases.export import export_of
from tests.releases.kept import HERE


@pytest.mark.parametrize("release", sorted(p.parent.name for p in HERE.glob("*/backup.tar.xz")))
async def test_each_cut_restores_to_what_the_cluster_had(release, tmp_path):
    with tarfile.open(HERE / release / "backup.tar.xz") as packed:
        packed.extraction_filter = getattr(tarfile, "data_filter", None)
        packed.extractall(tmp_path)
    cuts = json.loads((tmp_path / "exports.json").read_text())
    found = checked(tmp_path / "backup", "--replay")
    assert (found["cuts"], found["compared_cuts"]) == (len(cuts), 2)
    for number, cut in enumerate(cuts):
        at = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=cut["at_ms"])
        new = tmp_path / f"cut-{number}"
        words = ("--data-dir", new / "node-1", "--at", at.isoformat(timespec="milliseconds"))
        ran = await asyncio.to_thread(flo, "restore", tmp_path / "backup", *words)
        assert ran.exit_code == 0, ran.stderr
        async with cluster_of(new) as cluster, cluster.client() as client:
            assert [json.loads(line) for line in await export_of(client)] == cut["lines"]
            assert [each.name for each in (await client.keys.list()).keys] == cut["keys"]
            assert not cluster.running[1]._data.directory.bootstrap_level(), "it is not new"

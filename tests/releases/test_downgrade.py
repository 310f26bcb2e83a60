"""A release opens its data again that the present version has opened, and written."""

from flo import FloClient
from tests.releases.comparing import lasting
from tests.releases.kept import KEPT, Kept
from tests.releases.seen import lacking, seen
from tests.support.old_release import MixedCluster

_WRITTEN = 16
"""So many that every partition has some."""


async def test_the_first_release_opens_what_the_present_one_has_closed(old_release, tmp_path):
    (source,) = [each for each in KEPT if each.match("0.1.0/stopped")]
    cluster = MixedCluster({}, tmp_path, nodes=1, partitions=4)
    kept = Kept(source, cluster.directory)
    with cluster:
        async with FloClient(cluster.endpoints) as client:
            for number in range(_WRITTEN):
                await client.kv.put(f"new:{number}", b"by the present version")
            cluster.stop(1)
            cluster.old = {1: old_release}
            cluster.start(1)
            found = await seen(client, kept.told["namespaces"], [])
            written = await client.kv.mget([f"new:{number}" for number in range(_WRITTEN)])
    assert {entry.value for entry in written} == {b"by the present version"}
    differing = lacking(lasting(kept.seen), lasting(found))
    assert not differing

"""`short_forms.py` runs on both clients. `test_type_errors.py` checks its types."""

import pytest

from flo import FloClient, sync
from tests.integration import short_forms
from tests.integration.kit import blocking_source

pytestmark = pytest.mark.parametrize("program", ["store", "handle", "transact"])


async def test_asynchronous(flo_cluster, flo_namespace, program):
    async with FloClient(flo_cluster.endpoints, namespace=flo_namespace) as client:
        await getattr(short_forms, program)(client)


def test_blocking(flo_cluster, flo_namespace, program):
    exec(blocking_source(short_forms), names := {"__name__": short_forms.__name__})
    with sync.FloClient(flo_cluster.endpoints, namespace=flo_namespace) as client:
        names[program](client)

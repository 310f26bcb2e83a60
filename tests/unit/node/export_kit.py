"""Exports the runs of a simulated cluster and imports them into another."""

from flo import FloError
from flo._export.exporter import export_objects
from flo._export.importer import import_objects
from flo.wire import Refusal
from flo.wire.routing import partition_of
from tests.unit.node.run_kit import Runs


async def copy_of(runs, before=None):
    other = Runs()
    result = await restore(other, await exported(runs), before)
    assert not result.problems
    other.audit()
    return other


class Client:
    """A `Caller` of a small cluster. `before` sees each request, and may replace it."""

    partition_count = 4

    def __init__(self, runs, before=None):
        self._runs = runs
        self._before = before or (lambda body: body)

    def _open_caller(self):
        return self

    def partition_of(self, namespace, name):
        return partition_of(namespace, name, 4)

    async def call(self, body, **_):
        self._runs.cluster.tick()
        answer = self._runs.ask(self._before(body))
        if isinstance(answer, Refusal):
            raise FloError(answer.message)
        return answer


async def exported(runs, before=None, *, namespace=None, prefix="", after=None):
    return [each async for each in export_objects(Client(runs, before), namespace, prefix, after)]


async def restore(runs, objects, before=None, *, overwrite=False):
    return await import_objects(Client(runs, before), objects, "file", overwrite=overwrite)

"""Functions of the engine whose handlers the tests bring."""

from os import urandom

from cluster.engine import handlers
from flo.wire.messages import run as wire
from flo.wire.messages.engine import FunctionDefineWithRules
from flo.wire.messages.run_ids import new_id, slot_of_id
from flo.wire.messages.run_rules import FunctionRunSettings, RunSchedulingRules

KIND = b"@test/"
PATIENCE_S = 120


def loader_of(handler):
    async def load():
        return handler

    return load


def inject(monkeypatch, handler):
    monkeypatch.setitem(handlers.LOADERS, KIND, loader_of(handler))


class Runs:
    """Starts and reads runs of the engine."""

    def __init__(self, client):
        self.gateway = client.runs._gateway
        self.namespace = self.gateway.namespace

    async def start(self, data=b"", *, slot=0, name=KIND + b"f", **settings):
        rule = FunctionDefineWithRules(
            self.namespace,
            slot,
            name,
            settings=FunctionRunSettings(**settings),
            rules=RunSchedulingRules(engine=True),
        )
        run = new_id(slot, self.gateway.now_ms(), int.from_bytes(urandom(8)))
        for body in (rule, wire.RunStart(self.namespace, run, name, data)):
            await self.gateway.persist(lambda body=body: self.gateway.write(body, slot))
        return run

    async def get(self, run):
        body = wire.RunGet(self.namespace, run, whole=True)
        return await self.gateway.persist(lambda: self.gateway.ask(body, slot_of_id(run)))

    async def ended(self, run):
        body = wire.RunAwait(self.namespace, run, PATIENCE_S * 1000)
        end = await self.gateway.persist(
            lambda: self.gateway.ask(body, slot_of_id(run), body.wait_ms)
        )
        assert end.state is not None, await self.get(run)
        return await self.get(run)

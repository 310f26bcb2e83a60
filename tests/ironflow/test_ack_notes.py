"""The notes by which a subscriber learns of acknowledgements at other engines."""

from types import SimpleNamespace

from cluster.engine.ironflow.pubsub import acks
from flo import FloClient
from flo.functions._store import system_keys as system
from flo.functions._store.topics import TOPICS
from flo.wire.messages.engine import SystemKeyChange


async def test_more_notes_than_a_commit_holds_are_each_taken_and_removed(endpoint, env):
    """One that stayed would answer the event's next delivery too."""
    async with FloClient(endpoint, namespace=env) as client:
        gateway = client.runs._gateway
        slot, ids = gateway.home(TOPICS), [f"e{n}" for n in range(300)]
        holder = acks.AckingSubscriber(SimpleNamespace(gateway=gateway), "sub_1", gets_notes=True)
        held = acks.UnackedEvent(SimpleNamespace(attempt=1), 0)
        holder.held = dict.fromkeys([*ids, "unanswered"], held)
        notes = [
            SystemKeyChange(acks._note_key("sub_1", each), b'["%b","nak",0,0]' % each.encode())
            for each in ids
        ]
        for some in (notes[:150], notes[150:]):
            await system.commit(gateway, slot, {}, tuple(some))
        await holder.read_notes()
        assert list(holder.held) == ["unanswered"]
        assert await system.scan(gateway, slot, acks._note_key("sub_1")) == []

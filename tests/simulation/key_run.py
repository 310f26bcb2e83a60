"""A plan's faults on a cluster whose API keys come and go."""

from collections import Counter
from dataclasses import dataclass, field, replace
from functools import partial
from random import Random

from cluster.control.topology import CONTROL
from cluster.gate import refusals
from cluster.gate.callers import ConnectionOrigin
from cluster.gate.request import ClientRequest, ProtocolLimits
from cluster.peers.packing import pack_message
from cluster.services.access import ACCESS
from flo._util.api_keys import digest_of
from flo.wire.messages import access as wire
from flo.wire.messages.core import KvPut
from flo.wire.status import Reason, Refusal
from tests.simulation.caller import NAMESPACE
from tests.simulation.node import WITH_RUNS
from tests.simulation.run import Run

_GIVE_UP_S = 1.5
_FAULTS_KEPT = 4
"""One of so many faults of a plan is injected: a change of keys takes many steps."""
_KIND = pack_message([ACCESS])[1:]


def drop_late_news_of_keys(world):
    """On a real link, nothing of a former connection arrives."""
    for link in world.links.values():
        link.leftovers = type(link.leftovers)(m for m in link.leftovers if m[1:2] != _KIND)


@dataclass
class Key:
    name: bytes
    is_being_removed: bool = False
    created: wire.AccessKeysChanged | None = None
    removed: wire.AccessKeysChanged | None = None
    excused: set = field(default_factory=set)
    """Nodes through which it may work after its removal."""


class KeyRun(Run):
    def __init__(self, plan):
        plan = replace(plan, workers=(0,), events=plan.events[::_FAULTS_KEPT])
        super().__init__(plan, replace(WITH_RUNS, has_keys=True))
        self.keys = []
        self.forbidden = []
        """What puts with removed keys would have written."""
        self.met = Counter()
        self._dice = Random(f"{plan.seed} keys")
        self._operators = [(None, 0.0), (None, 0.0)]
        """The key that each is changing, and when it asks again."""
        self._puts = 0

    def _step(self):
        drop_late_news_of_keys(self.world)
        super()._step()
        nodes = [each for each in self.world.nodes.values() if each.runs]
        if nodes:
            self._operate(self._dice.randrange(2), self._dice.choice(nodes))
        if nodes and self.keys and self._dice.random() < 0.15:
            self._put(self._dice.choice(self.keys[-4:]), self._dice.choice(nodes))

    def _operate(self, operator, node):
        key, again_at = self._operators[operator]
        now = self.world.clock.now
        if key is None or key.removed:
            key, again_at = Key(b"k%d" % len(self.keys)), now
            self.keys.append(key)
        if key.created and not key.is_being_removed and self._dice.random() < 0.1:
            key.is_being_removed, again_at = True, now
        if now >= again_at and (key.is_being_removed or not key.created):
            again_at = now + _GIVE_UP_S
            body = wire.AccessKeyCreate(key.name, digest_of(key.name), wire.WRITE, NAMESPACE)
            body = wire.AccessKeyRemove(key.name) if key.is_being_removed else body
            node.ask(
                ClientRequest(body, None, ProtocolLimits()),
                partial(self._changed, operator, key, body),
            )
        self._operators[operator] = key, again_at

    def _changed(self, operator, key, body, answer):
        if isinstance(answer, Refusal):
            is_late = key.is_being_removed and isinstance(body, wire.AccessKeyCreate)
            assert is_late or answer.reason not in (Reason.CONDITION_FAILED, Reason.NOT_FOUND)
            if self._operators[operator][0] is key and answer.reason is Reason.UNKNOWN_OP:
                self._operators[operator] = key, self.world.clock.now + 0.1
        elif isinstance(body, wire.AccessKeyCreate):
            key.created = key.created or answer
        elif key.removed is None:
            key.removed, late = answer, answer.unconfirmed
            linked = {a for (a, _), link in self.world.links.items() if link.up}
            key.excused = set(late) if len(late) > 1 else linked.intersection(late)
            self.met["removed"] += 1
            self.met["removed while a node was away"] += len(late) > len(key.excused)

    def _put(self, key, node):
        self._puts += 1
        body = KvPut(NAMESPACE, b"put-%d" % self._puts, b"1")
        if key.removed and node.node_id not in key.excused:
            self.forbidden.append(body.key.decode())
            self.met["put with a removed key"] += 1
        caller = node.router.admission.gate.enter(
            "flo", ConnectionOrigin(f"10.0.0.{self._puts % 250}")
        )
        refusal = caller.present(key.name) or caller.refuse(body)
        caller.leave()
        self.met["behind"] += refusal is refusals.KEYS_BEHIND
        if refusal is None:
            self.met["let in"] += 1
            node.router.run(
                ClientRequest(body, None, ProtocolLimits(), caller), lambda _answer: None
            )
        elif key.created and not key.is_being_removed and not node.directory.replaces_one:
            is_known = node.node_id not in key.created.unconfirmed
            assert not is_known or refusal is refusals.KEYS_BEHIND, f"{key}: {refusal.message}"

    def _settled(self):
        if not super()._settled():
            return False
        nodes = self.world.nodes.values()
        if not all(CONTROL in node.partitions for node in nodes):
            return False
        is_level = self._is_settled(CONTROL, self.world.node_ids)
        # Each node remembers only the removals that it has seen.
        tables = {node.router.admission.gate.table._replace(revoked=()) for node in nodes}
        return is_level and len(tables) == 1

    def _judge(self):
        super()._judge()
        written = [key for key in self.forbidden if self._stored(key) is not None]
        assert not written, f"written with removed keys: {written}"
        nodes = list(self.world.nodes.values())
        assert len({node.partitions[CONTROL].replica.digest() for node in nodes}) == 1
        pages = []
        nodes[0].ask(
            ClientRequest(wire.AuditRead(limit=1000), None, ProtocolLimits()), pages.append
        )
        self._until(lambda: bool(pages), "the audit is not read")
        deeds = Counter((each.action, each.name.encode()) for each in pages[0].records)
        table = nodes[0].router.admission.gate.table
        assert table.version == len(pages[0].records)
        for key in self.keys:
            made, removed = deeds["key.create", key.name], deeds["key.remove", key.name]
            assert bool(key.created) <= made <= 1
            assert bool(key.removed) <= removed <= 1
            assert made - removed == any(each.name.encode() == key.name for each in table.keys)

"""Nodes in the test's own event loop, whose keys are managed without a protocol handler."""

from contextlib import asynccontextmanager

from cluster.storage.wal_config import WalConfig
from flo._util.api_keys import digest_of, new_key, root_key
from flo.wire.messages.access import RIGHTS, AccessKeyCreate, AccessKeyRemove, AccessKeysChanged
from flo.wire.messages.core import CallContext
from tests.support.nodes import EmbeddedNodes
from tests.support.stable_clusters import ELECTION_TIMEOUT_MS

SECRET = b"0123456789abcdef" * 4
ROOT_KEY = root_key(SECRET)
PATIENCE_S = 60
PATIENT = CallContext(deadline_ms=PATIENCE_S * 1000)


class Nodes(EmbeddedNodes):
    """`nodes[1]` is the running node 1."""

    def __init__(self, directory, count, **settings):
        defaults = {
            "secret": SECRET,
            "wal": WalConfig(segment_bytes=5 << 20),
            "election_timeout_ms": ELECTION_TIMEOUT_MS,
        }
        super().__init__(directory, count, **defaults | settings)
        self.nodes = self.running

    def gate(self, node=1):
        return self.nodes[node]._core.router.admission.gate

    async def ask(self, body, node=1):
        """The response to a request with all permissions."""
        return await self.nodes[node]._connector.ask(body, PATIENT)

    async def create_key(self, name, right="write", namespace="", *, node=1, **more):
        """Returns the key, which is in force on all running nodes."""
        key = new_key()
        fields = (name.encode(), digest_of(key.encode()), RIGHTS[right], namespace.encode())
        answer = await self.ask(AccessKeyCreate(*fields, **more), node)
        assert isinstance(answer, AccessKeysChanged), answer
        return key

    async def remove_key(self, name, *, node=1):
        answer = await self.ask(AccessKeyRemove(name.encode()), node)
        assert isinstance(answer, AccessKeysChanged), answer
        return answer


@asynccontextmanager
async def running(directory, count=1, **settings):
    """`settings` are those of `NodeConfig`, for all nodes."""
    async with Nodes(directory, count, **settings) as nodes:
        await nodes.start(*nodes.founders)
        await nodes.ready()
        yield nodes


def has_new_votes(node):
    """Whether a node that has lost its disk votes again in all partitions."""
    parts = node._core._parts
    if (
        node._core._data.directory.is_founder
        or parts.groups.keys() != parts._topology.groups.keys()
    ):
        return False
    known = parts._topology.configurations
    return all(each.group.members.own in known[at].voters for at, each in parts.groups.items())

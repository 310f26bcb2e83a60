"""A protocol of lines, spoken by a node through the same connections, limits and router as Flo's.

It is all that another protocol needs: nothing in `cluster/` knows of it.
"""

from cluster.config.node import Limits
from cluster.gate.request import ProtocolLimits
from cluster.protocols.connection import ClientIdentity
from cluster.protocols.handler import DirectReply, ReceivedRequest
from flo.wire.errors import ProtocolError
from flo.wire.messages import core as wire
from flo.wire.rules import checked
from flo.wire.status import Refusal
from tests.unit.node.small_cluster import SmallCluster
from tests.unit.node.small_gateway import small_client

LINES = ProtocolLimits(answer_bytes_max=1000)
LINE_BYTES_MAX = 1000
NAMESPACE = b"default"


class LineHandler:
    """`set KEY VALUE`, `get KEY`, `keys`, each answered by a line; implements `ProtocolHandler`."""

    def __init__(self, limits):
        self.value_bytes_max = limits.value_bytes_max
        self.line = b""

    @property
    def buffered_bytes(self):
        return len(self.line)

    def receive(self, data):
        *lines, self.line = (self.line + data).split(b"\n")
        if len(self.line) > LINE_BYTES_MAX:
            return [DirectReply(b"too long\n", close="its line is too long")]
        return [self.read(line.split()) for line in lines]

    def read(self, words):
        match words:
            case [b"set", key, value]:
                body = wire.KvPut(NAMESPACE, key, value)
            case [b"get", key]:
                body = wire.KvGet(NAMESPACE, key)
            case [b"keys"]:
                body = wire.KvScan(NAMESPACE, b"", limit=2, keys_only=True)
            case [b"quit"]:
                return DirectReply(b"bye\n", close="it said quit")
            case _:
                return DirectReply(b"unknown command\n")
        try:
            body = checked(body, self.value_bytes_max)
        except ProtocolError as error:
            return DirectReply(self.write(error.refusal))
        return ReceivedRequest(body, None, LINES, self.write)

    def write(self, answer):
        match answer:
            case Refusal():
                return b"refused: " + answer.message.encode() + b"\n"
            case wire.Value():
                return answer.value + b"\n"
            case wire.Page():
                more = b" ..." if answer.cursor else b""
                return b" ".join(each.key for each in answer.entries) + more + b"\n"
        return b"ok\n"

    def refuse(self, refusal):
        return self.write(refusal)

    def introduce(self):
        return ClientIdentity("lines")


async def talk(*sent, limits=None):
    """The responses to each of these, sent when those before it are answered."""
    cluster = SmallCluster(owners=(1,), nodes=(1,), limits=limits)
    answers = []
    async with small_client(cluster, limits=limits, new_handler=LineHandler) as client:
        for lines in sent:
            client.send(lines)
            for _ in lines.splitlines():
                line = await client.read(lambda reader: reader.readline())
                answers.append(line.decode().strip())
    return answers


async def test_another_protocol_reads_and_writes():
    answers = await talk(b"set a 1\nset b 2\nset c 3\n", b"get b\nkeys\nget d\n")
    assert answers == ["ok", "ok", "ok", "2", "a b ...", "refused: no such key"]


async def test_bytes_that_are_no_request_are_answered_in_their_turn():
    assert await talk(b"get a\nfly\nquit\nget a\n") == [
        "refused: no such key",
        "unknown command",
        "bye",
        "",
    ]


async def test_rules_and_limits_of_the_node_hold_for_another_protocol():
    assert await talk(b"set \x00 1\n") == ["refused: key contains a NUL byte"]
    assert await talk(b"x" * (LINE_BYTES_MAX + 1)) == ["too long"]
    assert await talk(b"set _sys:a 1\n") == ["refused: keys that begin with '_sys:' are reserved"]
    assert await talk(b"get a\nget a\n", limits=Limits(calls_max=1)) == [
        "refused: no such key",
        "refused: this node has too many unanswered requests",
    ]

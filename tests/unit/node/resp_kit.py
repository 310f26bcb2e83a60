"""A Redis connection to a simulated cluster."""

from random import Random

from cluster.config.node import NodeConfig
from cluster.gate.callers import ConnectionOrigin
from cluster.gate.gate import AccessGate
from cluster.primitives.redis.replies import bulks
from cluster.protocols.handler import DirectReply
from cluster.protocols.resp.client import RespServerState
from cluster.protocols.resp.handler import RespHandler
from flo.wire.resp import decode_reply
from tests.unit.state.redis_bench import words_of


class Connection:
    """Implements `FramedPeerConnection`."""

    def __init__(self, cluster, node=1):
        self.cluster, self.router = cluster, cluster.nodes[node].router
        self.caller = AccessGate().enter("resp", ConnectionOrigin("127.0.0.1"))
        server = RespServerState(NodeConfig("unused", partition_count=4), cluster.clock, Random(0))
        server.cursors = cluster.nodes[node].parts.cursors
        self.handler = RespHandler(server, self.router, self)
        self.replies, self.call, self.is_gone = [], None, False

    def has_capacity(self, nbytes):
        return True

    def send(self, command):
        self._run(bulks(words_of(command)))
        return self

    def __call__(self, *commands):
        for command in commands:
            self.send(command)
            self.cluster.settle()
        return self.replies[-1] if self.replies else self

    def leave(self):
        self.is_gone = True
        self.call.stop_waiting()

    def _run(self, data):
        for item in self.handler.receive(data):
            if isinstance(item, DirectReply):
                self._note(item.answer)
            else:
                self.call = self.router.run(item, lambda answer, item=item: self._end(item, answer))

    def _end(self, item, answer):
        self._note(item.encode(answer))
        self._run(b"")

    def _note(self, reply):
        if reply:
            self.replies.append(reply if b"%7\r\n" in reply else decode_reply(reply))

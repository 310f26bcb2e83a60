"""Random commands of all primitives, for few names, so that they meet each other's rows."""

from random import Random

from cluster.primitives.table import REQUESTS
from cluster.primitives.transaction.layouts import TXN_COMMIT
from flo.wire.errors import ProtocolError
from flo.wire.limits import VALUE_BYTES_MAX_DEFAULT
from flo.wire.messages.outcomes import DeliveryOutcome
from flo.wire.messages.redis import ATOMIC, SCRIPTED, TAGGED
from flo.wire.registry import OP_OF_REQUEST
from tests.property.run_requests import Requests
from tests.unit.state import helpers as keys
from tests.unit.state import queue_bench as queues
from tests.unit.state import stream_kit as streams
from tests.unit.state.redis_bench import multi, native, redis

_UNDOING = ("ZADD z 1 m", "ZRANDMEMBER z -20000000")
"""The reply is too long, so a transaction that ends with these is undone."""
_SCRIPT = "local r = redis.pcall(unpack(ARGV)) return {r, redis.call('dbsize')}"
_MISSING = 1 << 61


class MixedCommands(Random):
    """The caller adds what was delivered to `messages` and `records`, with the tokens."""

    def __init__(self, seed):
        super().__init__(seed)
        self.messages = [(1, 1)]
        self.records = [((0, 0), 1)]
        self.run_requests = Requests(seed)
        self._mode = self.pick(0, 0, 0, 1, 2)
        kinds = (self._queue, self._group, self._group, self._redis, self._key, self._run)
        self._kinds = [kind for kind in kinds for _ in range(self.pick(1, 1, 3))]

    def command(self):
        return self.choice(self._kinds)()

    def pick(self, *values):
        return self.choice(values)

    def script(self):
        words = ["EVAL", _SCRIPT, 0, *self.words().split()]
        return redis(words, self.words(), flags=TAGGED | SCRIPTED | self.pick(0, ATOMIC))

    def words(self):
        """A Redis command. The stream `s` is also that of Flo's own commands."""
        of, who = "{}-{}".format(*self.choice(self.records[-12:])[0]), self.pick("a", "b")
        key = self.pick("l", "l", "k", "z", f"k{self.randrange(50)}", "l" * 600)
        if not self.randrange(8):
            return self.pick(
                *("RENAME s t", "RENAME t s", "COPY s t REPLACE", "COPY t s REPLACE"),
                *("XTRIM s MAXLEN 2", f"XDEL s {of}", f"XGROUP SETID s g {of}"),
                *(f"XGROUP DELCONSUMER s g {who}", f"RENAME {key} l", f"PEXPIRE {key} 5"),
                self.pick("DEL s", "PEXPIRE s 5", "XGROUP DESTROY s g", "FLUSHDB"),
            )
        return self.pick(
            *("XADD s * a b", f"XREADGROUP GROUP g {who} COUNT 2 STREAMS s {self.pick('>', 0)}"),
            *(f"XACK s g {of}", f"XCLAIM s g {who} 0 {of} FORCE", f"XAUTOCLAIM s g {who} 0 0"),
            *("XPENDING s g", "XINFO CONSUMERS s g", "DBSIZE", f"DEL {key}", f"SET {key} 1 PX 9"),
            *(f"LPUSH {key} x y", f"RPOP {key}", f"LMOVE l {key} LEFT RIGHT", f"HSET {key} f {of}"),
            *(f"ZADD {key} {self.randrange(3)} {who}", f"ZPOPMIN {key}"),
        )

    def _redis(self):
        some = [each for _ in range(self.pick(1, 3)) for each in [self.words()] * self.pick(1, 2)]
        if self.randrange(3):
            return redis(*some)
        watched = self.pick((), [(self.pick(b"l", b"k"), _MISSING | self.randrange(300))])
        return multi(*some, *self.pick((), _UNDOING), watched=watched)

    def _key(self):
        def change():
            key = self.pick(b"k", b"l", b"k1", b"k2", self.pick(b"s", b"t", b"z"))
            put = keys.put(key, b"1", ttl_ms=self.pick(0, 5), cas=self.pick(None, None, 1))
            return native(self.pick(put, keys.delete(key), keys.incr(key)))

        if self.randrange(2):
            return change()
        changes = [change() for _ in range(self.pick(1, 3))]
        return (TXN_COMMIT, *keys.NO_SESSION, 0, tuple((it[0], *it[4:]) for it in changes))

    def _queue(self):
        given = [self.choice(self.messages[-8:]) for _ in range(self.pick(1, 3))]
        sequences = [sequence for sequence, _ in given]
        if not self.randrange(8):
            return self.pick(
                *(queues.nack(*sequences), queues.touch(*sequences, extend_ms=5)),
                *(queues.nack(*sequences, to_dead_letter=True), queues.requeue(*sequences)),
                queues.configure(self.pick(0, 0, 1), None, self.pick(2, 5)),
                self.pick(queues.purge(), queues.dlq_purge(), queues.delete(force=True)),
            )
        item = (b"p", self.pick(0, 0, 1), self.pick(0, 0, 5), self.pick(None, None, b"once"))
        take = queues.dequeue(self.pick(1, 1, 5, 40), visibility_ms=self.pick(None, None, 5))
        reports = [
            (*each, self.choice(list(DeliveryOutcome)), self.pick(None, 5)) for each in given
        ]
        add = queues.batch(*[item] * self.pick(1, 4, 70))
        return self.pick(add, take, take, queues.ack(*sequences), queues.settle(*reports))

    def _group(self):
        given = [self.choice(self.records[-8:]) for _ in range(self.pick(1, 3))]
        ids, who = [of for of, _ in given], self.pick(b"a", b"a", b"b")
        settings = streams.Settings(self.pick(0, 5, 1000), self.pick(0, 2), None, 2)
        reports = [streams.report(*each, self.choice(list(DeliveryOutcome))) for each in given]
        usual = self.pick(
            streams.append(*[b"r"] * self.pick(1, 3, 20), key=self.pick(None, b"1", b"2")),
            *[streams.read(who, self.pick(1, 1, 3, 100))] * 2,
            self.pick(streams.ack(*ids, consumer=who), streams.settle(*reports, consumer=who)),
        )
        rare = self.pick(
            *(streams.nack(*ids), streams.touch(*ids), streams.claim(who, 1), streams.leave(who)),
            *(streams.trim(None, streams.Bounds(3)), streams.requeue(*ids)),
            *[streams.group_create(mode=self._mode, settings=settings)] * 3,
            self.pick(streams.group_delete(), streams.delete(force=True)),
        )
        return native(usual if self.randrange(5) else rare)

    def _run(self):
        request = self.run_requests.request()
        codec, operation = OP_OF_REQUEST[type(request)].v1, REQUESTS[type(request)]
        try:
            body = codec.decode_request(codec.encode_request(request), VALUE_BYTES_MAX_DEFAULT)
        except ProtocolError:
            return self._run()
        if operation.early is not None and operation.early(body) is not None:
            return self._run()
        return (operation.code, *keys.NO_SESSION, *operation.arguments(body))

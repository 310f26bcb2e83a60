"""Random requests about runs. They aim at the runs that exist, and favour the ends of ranges."""

from random import Random

from bench.chaos.loads.run_audit import keys_of
from cluster.primitives.runs.record import read_run
from cluster.state.store import Table
from flo.wire import run_terms as terms
from flo.wire.limits import I64_MAX, TTL_MS_MAX, U32_MAX, U64_MAX
from flo.wire.messages import run as wire
from flo.wire.messages.core import KvDelete, KvExpire, KvIncr, KvPut
from flo.wire.messages.engine import FunctionDefineWithRules, SystemKeyChange, SystemKeysCommit
from flo.wire.messages.engine_terms import ANNOUNCE
from flo.wire.messages.export_runs import TIME_MS_MAX
from flo.wire.messages.queue import QueueEnqueue
from flo.wire.messages.run_cache import CACHE_MARK, CACHED, encode_suspension
from flo.wire.messages.run_messages import RunSendOnce, RunSendOrStart
from flo.wire.messages.run_rules import RunSchedulingRules
from flo.wire.messages.run_sagas import COMPENSATES
from flo.wire.messages.run_tags import TAGS_HEADER
from flo.wire.messages.stream import StreamAppend, StreamItem
from flo.wire.run_terms import NextRunAction, RunState, StepKind

_NAMES = (b"f", b"f", b"f\x00", b"\xff" * terms.NAME_BYTES_MAX)
_LABELS = (b"a=1", b"\xfe" * terms.NAME_BYTES_MAX)
_CACHES = (bytes(16), b"\xff" * 16)
_TAGS = (TAGS_HEADER, b"a\n\nb\na" + b"\n\xff" * 20)
_HEADERS = (
    (),
    ((b"a", b""), (b"a", b"1"), _TAGS),
    ((b"\xff", bytes(terms.HEADERS_BYTES_MAX - 1)),),
)
_IDS = [bytes([byte]) * 16 for byte in (*range(23), 255)]
_KEYS = (b"a", b"b", b"c", b"\xff" * 4000)


class Requests(Random):
    runs = ()
    """The records of all runs, which the caller keeps up to date."""

    def request(self):
        common = (self.start, self.take, self.take, self.report, self.report, self.report)
        others = (self.define, self.touch, self.any_send, self.order, self.order, self.commit)
        others += (self.rarely(self.announce, self.rule, 4),)
        return self.pick(*common, *others)()

    def read(self):
        page = (self.pick(0, U64_MAX), 2, *self.filter())
        return self.pick(
            wire.RunGet(*self.target(), self.step_number(), self.flag(), self.pick(None, 1)),
            wire.RunAwait(*self.target()),
            wire.RunList(*self.home(), self.name(), self.randrange(256), *page),
            wire.RunList(*self.home(), self.name(), terms.OF_BLOCKED, *page),
            wire.FunctionList(*self.home(), self.pick(b"", b"f"), self.pick(b"", *_NAMES), 1),
        )

    def define(self):
        times = [self.ms() for _ in range(6)]
        settings = wire.FunctionRunSettings(self.pick(1, 2, 3, U32_MAX), *times, self.flag())
        about = self.pick(b"", b'{"keep_failed_ms": 900, "lost_leases_max": 1}', b"keep_failed_ms")
        mode = self.pick(0, 0, 0, 1, 2)
        return wire.FunctionDefine(*self.home(), self.name(), mode, settings, about)

    def rule(self):
        lane = {"concurrency": self.pick(0, 1, 2), "throttle_ms": self.rarely(50, 0)}
        rules = RunSchedulingRules(
            **lane, release_paused=self.rarely(False, True), sticky_ms=self.ms()
        )
        function = self.define()
        about = function.about or b'{"keeps_place": 1}'
        return FunctionDefineWithRules(*function._replace(about=about), rules)

    def announce(self):
        change = SystemKeyChange(ANNOUNCE, self.rarely(None, b""), self.pick(0, 1, 500))
        return SystemKeysCommit(*self.home(), writes=(change,))

    def start(self):
        what = (self.namespace(), self.choice(_IDS), self.name(), self.data())
        labels = self.some(lambda: self.choice(_LABELS))
        delay_ms, version = self.rarely(self.ms(), 0), self.pick(0, 1, U32_MAX)
        return wire.RunStart(*what, delay_ms, self.pick(0, 255), labels, version, *self.origin())

    def origin(self):
        key, headers = self.pick(b"", b"k", b"\xff" * terms.KEY_BYTES_MAX), self.choice(_HEADERS)
        return self.pick((), (key, headers, self.pick(0, 1, TIME_MS_MAX)))

    def filter(self):
        labels, since_ms = self.some(lambda: self.choice(_LABELS)), self.pick(0, 1, U64_MAX)
        return self.pick((), (labels, since_ms, self.pick(0, 1, U64_MAX), self.flag()))

    def take(self):
        served = tuple(wire.ServedFunction(name, self.pick(None, 1, U32_MAX)) for name in _NAMES)
        labels = (*self.rarely((), _LABELS), *self.pick((), (CACHE_MARK + self.choice(_CACHES),)))
        wanted = (self.pick(1, terms.TAKE_MAX), labels, self.pick(0, 0, 1, 2))
        return wire.RunTaskPoll(*self.home(), served, self.name(), *wanted)

    def report(self):
        run = self.held()
        if run is None:
            return self.start()
        then = int(
            self.pick(
                *NextRunAction,
                NextRunAction.GO_ON,
                NextRunAction.GO_ON,
                NextRunAction.WAIT,
                NextRunAction.WAIT,
            )
        )
        end = (run.holder, then, self.data(), self.pick(b"", *_NAMES), self.pick(None, self.ms()))
        if self.rarely(True, False):
            end = (run.holder, int(NextRunAction.RELEASE), end[2], terms.BLOCKED, end[4])
        elif then in (NextRunAction.WAIT, NextRunAction.RELEASE) and self.flag():
            numbers = self.some(lambda: self.pick(0, run.steps, U32_MAX))
            suspension = encode_suspension(self.choice(_CACHES), numbers)
            end = (run.holder, then, self.rarely(end[2], suspension), CACHED, end[4])
        if self.rarely(True, False):
            return wire.RunTaskReport(run.namespace, run.id, 0, 0, *end)
        number = self.rarely(self.pick(0, 1, U64_MAX), run.report + 1)
        posts = self.some(self.post)
        children = [post.run for post in posts if isinstance(post, wire.RunStart)]
        return wire.RunTaskReport(
            *(run.namespace, run.id, run.task, number, *end),
            steps=self.some(lambda: self.step(children), terms.ITEMS_MAX),
            abandoned=self.some(lambda: self.randrange(run.steps)) if run.steps else (),
            memo=self.pick(None, b"", b"memo", COMPENSATES, COMPENSATES, b"@cancelling "),
            notes=self.some(
                lambda: wire.RunHistoryEntry(self.name(), b"\xff", U64_MAX), terms.NOTES_MAX
            ),
            posts=posts,
        )

    def step(self, children):
        kind = int(self.pick(*StepKind, *[StepKind.CALL, StepKind.RECEIVE] * 4))
        what = (b"id", self.name(), kind, self.pick(0, 0, 0, 1, 2), self.pick(b"", b"\xff"))
        child = self.choice(children or _IDS)
        return wire.NewStep(*what, self.pick(None, self.ms()), child, self.flag())

    def touch(self):
        run = self.held()
        if run is None:
            return self.define()
        leases = self.some(lambda: wire.Lease(run.id, self.pick(0, run.task, U64_MAX)))
        slot = int.from_bytes(run.id[:2])
        return wire.RunTouch(run.namespace, slot, run.holder, leases, self.ms(), self.flag())

    def send(self):
        return wire.RunSendSignal(*self.target(), self.name(), self.data())

    def any_send(self):
        message = self.send()
        if self.flag():
            start = self.start()._replace(namespace=message.namespace, run=message.run, input=b"1")
            return RunSendOrStart(*start, message.name, message.data, self.pick(b"", b"k"), True)
        return self.pick(
            message, RunSendOnce(*message, self.pick(b"k", b"\xff" * terms.KEY_BYTES_MAX))
        )

    def order(self):
        order = int(
            self.pick(
                *terms.RunControlAction,
                terms.RunControlAction.RETRY,
                terms.RunControlAction.PAUSE,
                terms.RunControlAction.RESUME,
            )
        )
        data = self.pick(b"{}\n", b"{}\n\xff", self.data())
        return wire.RunControl(*self.target(), order, self.step_number(), data)

    def commit(self):
        expected = self.rarely(
            (wire.ExpectedVersion(self.choice(_KEYS), self.pick(0, U64_MAX)),), ()
        )
        changes = self.pick((), self.some(self.change))
        posts = self.some(self.post)
        flood = (self.send()._replace(data=b""),) * terms.ITEMS_MAX
        return wire.KvCommitWithOutbox(
            *self.home(), expected, changes, self.rarely(flood, posts, 40)
        )

    def change(self):
        key = (self.namespace(), self.choice(_KEYS))
        put, incr = KvPut(*key, self.data(), self.ms()), KvIncr(*key, self.pick(-1, I64_MAX))
        return self.rarely(KvExpire(*key, self.ms()), self.pick(put, incr, KvDelete(*key)))

    def post(self):
        name = (self.namespace(), self.choice(_KEYS))
        enqueue = QueueEnqueue(*name, self.data(), 255, self.ms(), self.pick(None, b"\xff" * 255))
        records = (StreamItem(self.data(), ((b"name", b""),)),)
        append = StreamAppend(*name, records, self.pick(None, 0, 1023), self.pick(None, b"key"))
        usual = self.pick(self.start(), self.start(), self.send(), self.change(), enqueue, append)
        return self.rarely(self.order(), usual)

    def held(self):
        return self.choice([run for run in self.runs if run.state == RunState.HELD] or [None])

    def target(self):
        return self.pick((b"n", _IDS[0]), *[(run.namespace, run.id) for run in self.runs])

    def home(self):
        return self.namespace(), self.pick(0, 0xFFFF)

    def namespace(self):
        return self.rarely(b"\xff" * 63, b"n")

    def name(self):
        return self.choice(_NAMES)

    def data(self):
        return b"\xe2" * self.rarely(terms.DATA_BYTES_MAX, self.pick(0, 1, 8), 150)

    def ms(self):
        return self.pick(0, 0, 1, 50, 500, 500, TTL_MS_MAX)

    def step_number(self):
        return self.pick(None, 0, 0, 1, 2, terms.STEPS_MAX)

    def flag(self):
        return self.pick(False, True)

    def some(self, make, most=4):
        return tuple(make() for _ in range(self.rarely(most, self.randrange(4), 100)))

    def rarely(self, rare, usual, one_in=10):
        return usual if self.randrange(one_in) else rare

    def pick(self, *values):
        return self.choice(values)


def runs_of(txn):
    return [read_run(txn, key) for key in keys_of(txn, Table.RUNS)]

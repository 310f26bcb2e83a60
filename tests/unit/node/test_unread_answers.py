"""The size of unread responses is limited, whatever the client requested."""

from functools import partial

import pytest

from cluster.config.node import Limits
from cluster.gate.admission import AdmissionControl
from cluster.gate.gate import AccessGate
from cluster.gate.request import ProtocolLimits
from cluster.protocols.client_responses import ClientResponseQueue
from cluster.protocols.handler import ReceivedRequest
from cluster.util.byte_budget import ByteBudget
from flo.wire import OPS, Refusal, Status
from flo.wire.connection import encode_answer
from flo.wire.frames import RESPONSE_HEADER
from tests.unit.wire.vectors import OWN_RESPONSES, SERVED_RESPONSES, answer_of

ANSWERS = {
    vector.code: (vector.revision, answer)
    for vector in (*SERVED_RESPONSES, *OWN_RESPONSES)
    if not isinstance(answer := answer_of(vector), Refusal)
}
"""By operation, a response that is none but a success."""


class Loop:
    def time(self):
        return 0.0


class FullNode:
    """Has no capacity for one more byte of responses."""

    def __init__(self):
        self.limits = Limits()
        self.loop = Loop()
        self.router = None
        self.is_stopping = False
        self.unread = ByteBudget(1)

    def has_capacity(self, nbytes):
        return False

    def flush_later(self, answers):
        pass


class Transport:
    def get_write_buffer_size(self):
        return 0


class Router:
    """Answers at once."""

    def __init__(self, answer):
        self.answer = answer

    def run(self, request, done):
        done(self.answer)


@pytest.mark.parametrize("op", OPS.values(), ids=lambda op: op.name)
def test_reads_are_refused_and_writes_run_when_too_much_is_unread(op):
    assert op.code in ANSWERS or op.name == "cluster.cancel_wait", "no answer to try it with"
    revision, answer = ANSWERS.get(op.code, (1, None))
    if answer is None:
        return
    hooks = {"on_flush": list, "on_stall": list, "on_silence": list}
    answers = ClientResponseQueue(FullNode(), Transport(), AccessGate().own_caller("flo"), **hooks)
    assert answers.has_capacity(16 << 10), "a client with nothing unread gets short answers"
    answers.reply(bytes(16 << 10))
    # Compiled code checks the types of the names that it needs to give a task back.
    fields = (b"" if name in ("namespace", "worker") else 0 for name in op.request._fields)
    body = tuple.__new__(op.request, fields)
    encode = partial(encode_answer, revision, 1, op)
    answers.run(ReceivedRequest(body, None, ProtocolLimits(), encode), Router(answer))
    _, slot = answers._slots
    status = RESPONSE_HEADER.unpack(slot.frame[: RESPONSE_HEADER.size])[5]
    of_node = ("cluster.partition_table", "cluster.status", "secret.seal", "secret.open")
    of_cluster = ("cluster.node_list", "cluster.identity", "backup.plan")
    has_content = op.kind == "read" or op.name in (*of_node, *of_cluster)
    assert (status == Status.OVERLOADED) == has_content


class SlowTransport:
    unsent = 0

    def is_closing(self):
        return False

    def write(self, data):
        self.data, self.unsent = data, len(data)

    def get_write_buffer_size(self):
        return self.unsent


def test_a_long_answer_counts_until_its_end_and_an_excess_one_is_in_a_file(tmp_path, monkeypatch):
    monkeypatch.setattr("cluster.util.spill.FREE_BYTES_MIN", 0)
    node, answer = FullNode(), b"x" * (9 << 20)
    node.router = Router(None)
    node.router.admission = AdmissionControl(node.limits)
    node.router.admission.memory.spill_folder = tmp_path
    hooks = {"on_flush": list, "on_stall": list, "on_silence": list}
    for kind in (bytes, memoryview):
        transport = SlowTransport()
        answers = ClientResponseQueue(node, transport, AccessGate().own_caller("flo"), **hooks)
        answers.reply(answer)
        answers.flush()
        assert (type(transport.data), bytes(transport.data)) == (kind, answer)
    for transport.unsent, counted in ((1 << 20, 2), (0, 1)):
        answers.count()
        assert node.unread.large_taken == counted * len(answer)
    assert not list(tmp_path.iterdir())

"""Replays what the Go SDK's programs for workflows and actions have sent.

The recording has no definitions. These ones fit the steps, inputs and outputs in its responses.
"""

import json
import socket
import time

from flo.wire import OP_OF_REQUEST, OPS, Status, encode_request
from flo.wire.codec.payload import DecodedRequestPayload, join_payload
from flo.wire.fields import b16, u32
from flo.wire.frames import HEADER_BYTES, RESPONSE_HEADER, request_frame
from flo.wire.messages.worker import WorkerHeartbeat
from flo.wire.messages.workflow import WorkflowListRuns
from tests.unit.wire.vector_files import VECTORS

DEFINITIONS = {
    b"order-processing": b"""\
kind: Workflow
name: order-processing
version: "1.4.0"
output: $.steps.notify.output
start:
  run: "@actions/validate-payment"
  transitions: {success: charge, failure: flo.Failed}
steps:
  charge:
    run: "@plan/payment"
    transitions: {success: fulfill, failure: flo.Failed}
  fulfill:
    run: "@actions/fulfill-order"
    transitions: {success: notify, failure: flo.Failed}
  notify:
    run: "@actions/send-confirmation"
    transitions: {success: flo.Completed, failure: flo.Failed}
plans:
  payment:
    selection: static-order
    executors:
      - {name: fallback, run: "@actions/process-payment-fallback", priority: 1}
      - {name: primary, run: "@actions/process-payment", priority: 2}
""",
    b"expense-approval": b"""\
kind: Workflow
name: expense-approval
version: "1.0.0"
output: $.steps.process_expense.output
start:
  run: "@actions/validate-expense"
  transitions: {success: wait_for_approval, failure: flo.Failed}
steps:
  wait_for_approval:
    waitForSignal: {type: approval_decision, timeoutMs: 3600000}
    transitions: {success: process_expense}
  process_expense:
    run: "@actions/process-expense"
    transitions: {success: flo.Completed, failure: flo.Failed}
""",
    b"user-onboarding": b"""\
kind: Workflow
name: user-onboarding
version: "2.0.1"
start:
  run: "@actions/send-notification"
  transitions: {success: flo.Completed, failure: flo.Failed}
""",
}
START, SIGNAL, STATUS, HISTORY, AWAIT, COMPLETE = 0x341, 0x342, 0x344, 0x345, 0x306, 0x307
_PATIENCE_S = 90
_AGAIN = (Status.OVERLOADED, Status.UNAVAILABLE, Status.GENERIC_ERROR)


def recorded_calls():
    """Code, payload, status and answer, in the order of the responses."""
    requests = {}
    for row in map(json.loads, (VECTORS / "go_workflows.jsonl").read_text().splitlines()):
        place = (row["connection"], row.get("id"))
        if row["event"] == "request":
            key, options = row["key"].encode(), row["options"]
            options = {int(tag, 16): u32(number) for tag, number in options.items()}
            payload = DecodedRequestPayload(
                row["namespace"].encode(), key, _bytes(row["value"], key), options
            )
            requests[place] = (int(row["op"], 16), payload)
        elif row["event"] == "answer":
            code, payload = requests[place]
            yield code, payload, row["status"], _bytes(row["data"], payload.key)


def _bytes(recorded, workflow):
    return DEFINITIONS[workflow] if recorded.startswith("<") else bytes.fromhex(recorded)


def _exchange(port, frame):
    with socket.create_connection(("127.0.0.1", port), _PATIENCE_S) as connection:
        connection.sendall(frame)
        with connection.makefile("rb") as stream:
            header = RESPONSE_HEADER.unpack(stream.read(HEADER_BYTES))
            return header[5], stream.read(header[1])


class Replay:
    """`port` names a living node."""

    def __init__(self, port):
        self._port = port
        self.ids = {}
        """The recorded ids of runs, and the cluster's."""

    def call(self, code, payload, status, data):
        """Makes a call, and compares its response. It polls for a status, as the program did."""
        for recorded, ours in self.ids.items():
            value = payload.value.replace(b16(recorded), b16(ours))
            key = ours if payload.key == recorded else payload.key
            payload = payload._replace(key=key, value=value)
        if code == AWAIT:
            self._ask(WorkerHeartbeat(payload.namespace, payload.key, 0))
        frame, deadline = request_frame(1, 1, code, join_payload(payload)), _deadline()
        codec = OPS[code].v1
        request = codec.decode_request(payload, 1 << 20)
        while True:
            found, answer = _exchange(self._port(), frame)
            if code == START and found == Status.UNAVAILABLE:
                found, answer = self._started(payload)
            is_early = found in _AGAIN or (code == AWAIT and not answer)
            if code == STATUS and not is_early:
                is_early = self._plain(answer, request) != self._plain(data, request)
            if not is_early or time.monotonic() > deadline:
                break
            time.sleep(0.05)
        assert found == status, answer
        if status == Status.OK:
            self._compare(code, request, answer, data)

    def _ask(self, body):
        return _exchange(self._port(), encode_request(1, 1, OP_OF_REQUEST[type(body)], body, None))

    def _started(self, payload):
        """Finds out whether a start without a response has taken effect."""
        request, deadline = WorkflowListRuns(payload.namespace, payload.key), _deadline()
        while (answer := self._ask(request))[0] != Status.OK:
            assert time.monotonic() < deadline, answer
        runs = OPS[0x346].v1.decode_result(answer[1], request).runs
        return (Status.OK, runs[0].run) if runs else (Status.OVERLOADED, b"")

    def _compare(self, code, request, answer, recorded):
        ours, theirs = (OPS[code].v1.decode_result(each, request) for each in (answer, recorded))
        if code == START:
            self.ids[theirs.text] = ours.text
        elif code == AWAIT:
            self.ids[theirs.assignment.run] = ours.assignment.run
        if code == HISTORY:
            # Ours also has the events of actions and plans.
            kinds = {each.kind for each in theirs.events}
            ours = [each.kind for each in ours.events if each.kind in kinds]
            assert ours == [each.kind for each in theirs.events], ours
        else:
            assert self._comparable(ours) == self._comparable(theirs), (ours, theirs)

    def _plain(self, data, request):
        return self._comparable(OP_OF_REQUEST[type(request)].v1.decode_result(data, request))

    def _comparable(self, value, name=""):
        """With the cluster's ids, and without times and attempts."""
        if isinstance(value, tuple):
            names = getattr(value, "_fields", [""] * len(value))
            return [self._comparable(*each) for each in zip(value, names, strict=True)]
        if name.endswith("_ms") or name == "attempt":
            return bool(value)
        return json.loads(value) if name in ("input", "output") and value else self._id(value)

    def _id(self, value):
        return self.ids.get(value, value)


def _deadline():
    return time.monotonic() + _PATIENCE_S

"""Lists and changes API keys. A change is answered when the nodes have confirmed it."""

from __future__ import annotations

from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from cluster.control import keys
from cluster.gate import refusals
from cluster.gate.grants import ANYBODY, ApiKey
from cluster.gate.request import RotateApiKeyRequest
from cluster.services.access import LAG_S
from cluster.services.audit import AuditLog, log_record
from cluster.services.control_calls import control_relay, read_page, read_row
from cluster.services.multi_step import MultiStepExecution, refusing
from flo._util.api_keys import name_problem
from flo.wire.errors import ProtocolError
from flo.wire.limits import check_namespace
from flo.wire.messages import access as wire
from flo.wire.messages.core import Done
from flo.wire.messages.engine import SystemKeyChange, SystemKeysCommit
from flo.wire.messages.engine_terms import ENGINE
from flo.wire.messages.run import ExpectedVersion
from flo.wire.status import Ran, Reason, Refusal

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.gate.request import ClientRequest
    from cluster.primitives.operation import Answer, DoneCallback
    from cluster.routing.dispatch import Dispatcher
    from cluster.services.access import ApiKeySync
    from cluster.services.multi_step import Script

_QUEUED_MAX: Final = 1000
_CONFIRM_S: Final = 10.0
_MARGIN_S: Final = 0.5
"""The response names the nodes that are late so long before the client's deadline."""


class _ApiKeyChangePlan(NamedTuple):
    """What a request makes of the present keys. Without writes, it has nothing left to do."""

    head: keys.ApiKeyTableHeader
    writes: tuple[SystemKeyChange, ...] = ()


class _ApiKeyChangeRequest:
    """One request that changes keys."""

    def __init__(self, asked: ClientRequest, done: DoneCallback) -> None:
        self.asked = asked
        self.done = done
        self.head = keys.ApiKeyTableHeader()
        """As it left the keys."""
        self.until = 0.0
        self.heard_at = 0.0
        """When the last connected node confirmed it."""


class ApiKeyCalls:
    """`open_control` creates this node's replica of the control partition, or says why the cluster
    cannot have one yet."""

    def __init__(
        self,
        access: ApiKeySync,
        dispatcher: Dispatcher,
        node_id: int,
        open_control: Callable[[], Refusal | None],
    ) -> None:
        self._access = access
        self._node_id = node_id
        self._open_control = open_control
        self._relay = control_relay(dispatcher)
        self._timeout_s = dispatcher.timeout_s
        self.audit = AuditLog(self._relay, access.gate, node_id, dispatcher.timeout_s)
        self._queued: deque[tuple[MultiStepExecution, _ApiKeyChangeRequest]] = deque()
        """A node makes one change at a time, since each expects the version of the one before."""
        self._is_changing = self._is_beginning = False
        self._committed: list[_ApiKeyChangeRequest] = []

    def handlers(self) -> dict[type, Callable[[ClientRequest, DoneCallback], None]]:
        return {
            wire.AccessKeyCreate: self._change,
            RotateApiKeyRequest: self._change,
            wire.AccessKeyRemove: self._change,
            wire.SetAuthRequired: self._change,
            wire.AccessKeyList: self._list,
            wire.AuditRead: self._read_audit,
        }

    def tick(self, now: float) -> None:
        """Answers the changes that all connected nodes have confirmed."""
        self.audit.tick(now)
        committed, self._committed = self._committed, []
        for change in committed:
            version = change.head.version
            late, is_expected = self._access.unconfirmed(version)
            if self._access.confirmed < version:
                late, is_expected = sorted([*late, self._node_id]), True
            if is_expected or not change.heard_at:
                change.heard_at = now
            if not is_expected and now < change.heard_at + LAG_S + _MARGIN_S:
                # A node that only others reach serves on for so long after they have told it.
                is_expected = any(map(self._access.is_linked_elsewhere, late))
            if is_expected and now < change.until:
                self._committed.append(change)
            else:
                self._answer(
                    change, wire.AccessKeysChanged(self._is_required(change.head), tuple(late))
                )

    def _is_required(self, head: keys.ApiKeyTableHeader) -> bool:
        return head.closed or self._access.gate.is_required

    def _if_no_keys(self, answer: Answer) -> Answer:
        """For a node without a replica of the control partition, which others may have."""
        return answer if self._access.knows_of_no_keys else refusals.KEYS_UNKNOWN

    # --- reading ---

    def _list(self, asked: ClientRequest, done: DoneCallback) -> None:
        if not self._access.has_partition:
            done(self._if_no_keys(wire.AccessKeyPage((), False, self._access.gate.is_closed)))
            return
        script = self._page(cast(wire.AccessKeyList, asked.body))
        MultiStepExecution(self._relay, asked, self._timeout_s, done).begin(script)

    def _read_audit(self, asked: ClientRequest, done: DoneCallback) -> None:
        if not self._access.has_partition:
            done(self._if_no_keys(wire.AuditPage((), None)))
        else:
            self.audit.read(asked, done)

    def _page(self, body: wire.AccessKeyList) -> Script[Answer]:
        head, _ = yield from _read_head()
        page = yield from read_page(keys.KEY, body.after, body.limit)
        self._access.note_used(self._access.gate.take_used())
        rows = [_row(keys.key_of(each.value), self._access.used_ms) for each in page.rows]
        return wire.AccessKeyPage(tuple(rows), page.more, self._is_required(head))

    # --- changing ---

    def _change(self, asked: ClientRequest, done: DoneCallback) -> None:
        refusal = self._objection(asked) or self._open_control()
        if refusal is not None:
            done(refusal)
            return
        if asked.caller is not None:
            asked.caller.changes += 1
        change = _ApiKeyChangeRequest(asked, done)
        execution = MultiStepExecution(
            self._relay, asked, self._timeout_s, partial(self._decided, change)
        )
        wait_s = min(_CONFIRM_S, execution.left_ms / 1000 - _MARGIN_S)
        change.until = self._relay.clock.monotonic() + wait_s
        self._queued.append((execution, change))
        self._begin_next()

    def _objection(self, asked: ClientRequest) -> Refusal | None:
        body = cast(object, asked.body)
        if _is_stranger(asked):
            return refusals.FIRST_KEY_ELSEWHERE
        if len(self._queued) >= _QUEUED_MAX:
            return refusals.TOO_MANY_CALLS
        if isinstance(body, wire.AccessKeyCreate):
            return _mistake_in(body)
        if not self._access.has_partition:
            refusal = _NO_KEY_YET
            if isinstance(body, (wire.AccessKeyRemove, RotateApiKeyRequest)):
                refusal = _no_such_key(body.name)
            return cast(Refusal, self._if_no_keys(refusal))
        opens = isinstance(body, wire.SetAuthRequired) and not body.is_required
        return _REQUIRED_BY_SETTING if opens and self._access.gate.is_required else None

    def _begin_next(self) -> None:
        """A loop, as refusals that come at once would otherwise nest."""
        while self._queued and not self._is_changing and not self._is_beginning:
            execution, change = self._queued.popleft()
            self._is_changing = self._is_beginning = True
            execution.begin(self._commit(change))
            self._is_beginning = False

    def _decided(self, change: _ApiKeyChangeRequest, answer: Answer) -> None:
        if isinstance(answer, Refusal):
            self._answer(change, answer)
        else:
            self._committed.append(change)
        self._is_changing = False
        self._begin_next()

    def _answer(self, change: _ApiKeyChangeRequest, answer: Answer) -> None:
        if change.asked.caller is not None:
            change.asked.caller.changes -= 1
        change.done(answer)

    def _commit(self, change: _ApiKeyChangeRequest) -> Script[Answer]:
        """It begins again whenever another node's change has come between."""
        while True:
            head, version = yield from _read_head()
            decision = yield from self._decide(change.asked, head)
            if _is_stranger(change.asked):
                return refusals.FIRST_KEY_ELSEWHERE
            if not decision.writes:
                # An earlier attempt has done it, perhaps after the head was read.
                change.head, _ = yield from _read_head()
                return Done()
            change.head = decision.head._replace(version=head.version + 1)
            writes = (
                *decision.writes,
                SystemKeyChange(keys.HEAD, keys.encoded(change.head._asdict())),
            )
            answer = yield SystemKeysCommit(
                keys.NAMESPACE, 0, (ExpectedVersion(keys.HEAD, version),), writes
            )
            if not isinstance(answer, Refusal):
                log_record(decision.writes[-1])
                return Done()
            if answer.reason is not Reason.CAS_MISMATCH:
                return answer

    def _decide(
        self, asked: ClientRequest, head: keys.ApiKeyTableHeader
    ) -> Script[_ApiKeyChangePlan]:
        """The last write of a decision is its record for the audit."""
        body = cast(object, asked.body)
        if isinstance(body, wire.AccessKeyCreate):
            return (yield from self._create(asked, body, head))
        if isinstance(body, RotateApiKeyRequest):
            return (yield from self._rotate(asked, body, head))
        if isinstance(body, wire.AccessKeyRemove):
            return (yield from self._remove(asked, body, head))
        is_required = cast(wire.SetAuthRequired, body).is_required
        if is_required == head.closed:
            return _ApiKeyChangePlan(head)
        if is_required and not head.keys:
            raise refusing(_NO_KEY_YET)
        record = self.audit.record(asked.caller, "key.require", b"", b"", _ON_OFF[is_required])
        return _ApiKeyChangePlan(head._replace(closed=is_required), (record,))

    def _create(
        self, asked: ClientRequest, body: wire.AccessKeyCreate, head: keys.ApiKeyTableHeader
    ) -> Script[_ApiKeyChangePlan]:
        name = body.name.decode()
        row = yield from read_row(keys.KEY + body.name)
        if row is not None and keys.key_of(row.value).digest == body.digest:
            return _ApiKeyChangePlan(head)
        if row is not None:
            raise refusing(
                _conflict(f"the API key {name!r} already exists: remove it, or choose another name")
            )
        removed = yield from read_row(keys.REMOVED + body.name)
        if removed is not None and removed.value == body.digest:
            raise refusing(_conflict("this API key was removed: create a new one"))
        others = [each for each in self._access.gate.table.keys if each.name != name]
        if any(each.digest == body.digest for each in others):
            raise refusing(_conflict("this API key exists under another name: create a new one"))
        if head.keys >= wire.KEYS_MAX:
            message = f"the cluster has {wire.KEYS_MAX} keys, which is the limit: remove some"
            raise refusing(refusals.out_of_range(message))
        now_ms = self._relay.clock.wall_ms()
        by = "(node)" if asked.caller is None else asked.caller.grant.who
        expires_ms = body.ttl_ms and now_ms + body.ttl_ms
        key = ApiKey(name, body.digest, body.right, body.scope, now_ms, by, expires_ms)
        right = wire.RIGHT_NAMES[body.right]
        writes = (
            SystemKeyChange(keys.KEY + body.name, keys.encoded(key.to_json())),
            self.audit.record(asked.caller, "key.create", body.scope, body.name, right),
        )
        closed = head.closed or not body.keeps_open
        return _ApiKeyChangePlan(head._replace(closed=closed, keys=head.keys + 1), writes)

    def _rotate(
        self, asked: ClientRequest, body: RotateApiKeyRequest, head: keys.ApiKeyTableHeader
    ) -> Script[_ApiKeyChangePlan]:
        row = yield from read_row(keys.KEY + body.name)
        if row is None:
            raise refusing(_no_such_key(body.name))
        key = keys.key_of(row.value)
        if key.digest == body.digest:
            return _ApiKeyChangePlan(head)
        rotated = key._replace(digest=body.digest)
        writes = (
            SystemKeyChange(keys.KEY + body.name, keys.encoded(rotated.to_json())),
            self.audit.record(asked.caller, "key.rotate", key.scope, body.name),
        )
        return _ApiKeyChangePlan(head, writes)

    def _remove(
        self, asked: ClientRequest, body: wire.AccessKeyRemove, head: keys.ApiKeyTableHeader
    ) -> Script[_ApiKeyChangePlan]:
        row = yield from read_row(keys.KEY + body.name)
        if row is None:
            if (yield from read_row(keys.REMOVED + body.name)) is None:
                raise refusing(_no_such_key(body.name))
            return _ApiKeyChangePlan(head)
        key = keys.key_of(row.value)
        writes = (
            SystemKeyChange(keys.KEY + body.name, None),
            SystemKeyChange(keys.REMOVED + body.name, key.digest, keys.REMOVED_MS),
            self.audit.record(asked.caller, "key.remove", key.scope, body.name),
        )
        return _ApiKeyChangePlan(head._replace(keys=head.keys - 1), writes)


def _no_such_key(name: bytes) -> Refusal:
    shown = name.decode(errors="replace")
    return Refusal(Reason.NOT_FOUND, Ran.NO, f"there is no key {shown!r}: see `flo key list`")


def _conflict(message: str) -> Refusal:
    return Refusal(Reason.CONDITION_FAILED, Ran.NO, message)


_ON_OFF: Final = {True: "on", False: "off"}
_NO_KEY_YET: Final = _conflict("there is no API key yet: create one with `flo key create`")
_REQUIRED_BY_SETTING: Final = _conflict(
    'API keys cannot be made optional while this node has access = "required": change that '
    "setting first"
)


def _is_stranger(asked: ClientRequest) -> bool:
    """Whether it comes from another machine, and has permissions only because the cluster is
    open."""
    caller = asked.caller
    return caller is not None and caller.grant is ANYBODY and not caller.origin.is_local


def _mistake_in(body: wire.AccessKeyCreate) -> Refusal | None:
    problem = name_problem(body.name.decode(errors="replace"))
    if problem is None and body.scope == ENGINE:
        problem = f"the namespace {ENGINE.decode()!r} is reserved for the engine: choose another"
    if problem is not None:
        return refusals.malformed(problem)
    try:
        check_namespace(body.scope or b"-")
    except ProtocolError as error:
        return error.refusal
    return None


def _read_head() -> Script[tuple[keys.ApiKeyTableHeader, int]]:
    """The head, and the version of its row."""
    row = yield from read_row(keys.HEAD)
    return (keys.ApiKeyTableHeader(), 0) if row is None else (keys.head_of(row.value), row.version)


def _row(key: ApiKey, used_ms: dict[bytes, int]) -> wire.AccessKeyRow:
    name, digest, right, scope, created_ms, created_by, expires_ms = key
    used = used_ms.get(digest, 0)
    return wire.AccessKeyRow(name.encode(), right, scope, created_ms, created_by, expires_ms, used)

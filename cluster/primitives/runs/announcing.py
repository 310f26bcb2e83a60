"""Tells the stream `@topics` what runs do, while their namespace has the system key `ANNOUNCE`.

The records have the form of `flo/functions/_store/topics.py`, and these names:

    system.run.<id>.<created|updated|completed|failed|cancelled|deleted>
    system.run.<id>.step.<name>.<completed|failed>

They are stored, so another form needs a new level.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Any, Final

from cluster.levels import HISTORY
from cluster.primitives.kv import json_path
from cluster.primitives.kv.commands import kv_get
from cluster.primitives.kv.system import system_namespace
from cluster.primitives.runs import rows
from cluster.primitives.runs.record import CANCELLED, COMPLETED, DELAYED, HELD, Run
from cluster.primitives.stream import commands as streams
from cluster.primitives.stream.layouts import STREAM_APPEND
from flo.wire.messages.engine_terms import ANNOUNCE, DEPLOY, SCHEDULE, TOPICS
from flo.wire.messages.run_ids import format_id, new_id
from flo.wire.run_terms import TEXT_BYTES_MAX, StepKind, StepStatus

if TYPE_CHECKING:
    from cluster.primitives.context import Context

_QUIET_MAX: Final = 4096
_SEGMENT_BYTES_MAX: Final = 180
_UNSAFE: Final = re.compile("[\x00-\x20\x7f-\xa0.*>]")
_TIME_IS_OVER: Final = b"the wait has timed out"


def _is_heard(context: Context, run: Run) -> bool:
    if context.level < HISTORY:
        return False
    if kv_get(context.txn, context.stamp_ms, system_namespace(run.namespace), ANNOUNCE) is None:
        if len(context.quiet) >= _QUIET_MAX:
            context.quiet.clear()
        context.quiet.add(run.namespace)
        return False
    return not (run.by_engine and run.function.startswith((SCHEDULE, DEPLOY)))


def status_of(run: Run) -> str:
    """As Ironflow names it."""
    if run.has_ended:
        ended = "cancelled" if run.state == CANCELLED else "failed"
        return "completed" if run.state == COMPLETED else ended
    if run.state == HELD:
        return "running"
    if run.paused:
        return "paused"
    return "waiting_for_capacity" if run.state == DELAYED and not run.due_ms else "waiting"


def announce_change(context: Context, run: Run) -> None:
    """Announces a new run, or a status other than the stored one."""
    if not _is_heard(context, run):
        return
    before, status = Run(run.key, run.stored), status_of(run)
    run.stored = run.row()
    if before.number and status_of(before) == status:
        return
    output, _, error = rows.get(context.txn, run, rows.END) or rows.NO_END
    what = status if run.has_ended else "updated" if before.number else "created"
    _post(context, run, what, _outcome(status, output, error))


def announce_removal(context: Context, run: Run) -> None:
    if _is_heard(context, run):
        _post(context, run, "deleted", _outcome(status_of(run), b"", b""))


def announce_step(context: Context, run: Run, step: rows.Row) -> None:
    """Announces the end of a step, of which it reads id, name, kind, status and output."""
    name, kind, status, output = step[rows.STEP_NAME_AT : rows.STEP_CHILD_AT]
    if not name or kind in (StepKind.TRY, StepKind.VALUE) or status > StepStatus.ELAPSED:
        return
    if not _is_heard(context, run):
        return
    if status == StepStatus.DONE or (status == StepStatus.ELAPSED and kind == StepKind.SLEEP):
        what, fields = "completed", _outcome("completed", output, b"")
    else:
        error = _TIME_IS_OVER if status == StepStatus.ELAPSED else output
        what, fields = "failed", _outcome("failed", b"", error)
    segment = _UNSAFE.sub("_", name[:_SEGMENT_BYTES_MAX].decode(errors="ignore")) or "_"
    _post(context, run, f"step.{segment}.{what}", b'"step":%b,%b' % (_text(name), fields))


def _text(data: bytes) -> bytes:
    return json.dumps(data.decode(errors="replace")).encode()


def _outcome(status: str, output: bytes, error: bytes) -> bytes:
    told = b'{"message":%b}' % _text(error[:TEXT_BYTES_MAX]) if error else b"null"
    shown = output or b"null"
    if output and (len(output) > TEXT_BYTES_MAX or not _is_readable(output)):
        shown = b'null,"outputOmitted":true'
    return b'"status":"%b","output":%b,"error":%b' % (status.encode(), shown, told)


def _is_readable(output: bytes) -> bool:
    """Whether it is JSON that readers can write again: without infinite numbers, or halves of
    characters. Python's limit on the digits of an integer is a setting, so none is converted."""
    try:
        value = json.loads(json_path.read_document(output), parse_int=float)
        json.dumps(value, ensure_ascii=False, allow_nan=False).encode()
    except ValueError:
        return False
    return True


def _post(context: Context, run: Run, what: str, fields: bytes) -> None:
    posts, now_ms, run_id = context.posts, context.stamp_ms, format_id(run.id).encode()
    topic = b"system.run.%b.%b" % (run_id, what.encode())
    is_here = posts.target_of((STREAM_APPEND, run.namespace, TOPICS)) == posts.partition
    if not is_here and posts.is_backed_up:
        return
    own = format_id(new_id(posts.partition, now_ms, context.new_id()))[1:].encode()
    head = b'"id":"e%b","name":%b,"time_ms":%d,"source":"system"' % (own, _text(topic), now_ms)
    data = b'"id":"%b","functionId":%b,%b' % (run_id, _text(run.function), fields)
    arguments = (run.namespace, TOPICS, ((b'{%b,"data":{%b}}' % (head, data), ()),), None, topic)
    if is_here:  # At once, since handlers such as that of a take carry out no posts.
        command: Any = (STREAM_APPEND, 0, 0, 0, *arguments)
        streams.append(context, command)
    else:
        posts.add(context, (STREAM_APPEND, *arguments))

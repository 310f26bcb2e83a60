"""Between the messages of a stream and the jobs and reports of polling workers."""

from cluster.engine.ironflow.calls import Message, invalid
from cluster.engine.ironflow.dialects import Dialect
from cluster.engine.ironflow.runs import steps
from cluster.engine.ironflow.schema import NULL
from cluster.engine.ironflow.values import dump, load, time_ms, time_text

STEPS = {"step_completed": "completed", "step_failed": "failed"}
ENDINGS = {"job_completed": "completed", "job_failed": "failed", "step_yielded": "yielded"}
"""The kinds of message, with their status in a report."""


def assignment(job: Message) -> Message:
    event = {**job["event"], "timestamp": time_ms("timestamp", job["event"]["timestamp"])}
    done = list(map(_completed, job["completed_steps"]))
    return {**job, "event": event, "completed_steps": done}


def _completed(step: Message) -> Message:
    """JavaScript's worker takes a missing output for undefined, and would then wait again."""
    if "error" in step:
        return {**step, "error_json": dump(step["error"])}
    return {**step, "output": NULL} if step["output"] is None else step


def step_of(kind: str, message: Message, name: str | None) -> Message:
    step_id = message.get("step_id", "")
    name = name or steps.name_in(steps.encoded(step_id)).decode()
    return {"duration_ms": 0, **message, "id": step_id, "name": name, "status": STEPS[kind]}


def unsent_steps(message: Message, dialect: Dialect) -> list[Message]:
    """Those in a job's last message. A worker that streams steps may list them there again."""
    listed: list[Message] = message.get("steps", [])
    if not dialect.streams_steps:
        return listed
    return [each for each in listed if each.get("type") == "compensate"]


def lost_value_in(job: Message, dialect: Dialect) -> str:
    """Names the first of a job's values that the worker would lose, as it is no object."""
    values = [] if dialect.streams_plain_data else [("the event's data", job["event"]["data"])]
    if not dialect.streams_plain_outputs:
        done = job["completed_steps"]
        values += [(f"the output of {each['name']!r}", each["output"]) for each in done]
    return next((what for what, value in values if not isinstance(value, dict | None)), "")


def report_of(kind: str, message: Message, now_ms: int) -> Message:
    """Raises ApiError."""
    if kind != "step_yielded":
        return message
    return {"yield": {"step_id": message.get("step_id"), **_yield(message, now_ms)}}


def _yield(message: Message, now_ms: int) -> Message:
    if "until" in message.get("sleep", ()):
        return {"type": "sleep", "until": time_text(message["sleep"]["until"])}
    if (wait := message.get("wait_event")) is not None:
        wanted = {
            "event": wait.get("event_name"),
            "match": wait.get("match_expression"),
            "match_value": wait.get("match_value"),
            "timeout": max(1, wait["timeout"] - now_ms) if "timeout" in wait else None,
            "on_timeout": wait.get("on_timeout"),
        }
        return {"type": "wait_for_event", "event_filter": wanted}
    for kind in ("invoke_function", "invoke_function_async"):
        if (call := message.get(kind)) is not None:
            given = load(call.get("input_json") or b"null", "input_json")
            return {**call, "type": kind, "input": given, "input_json": None}
    raise invalid("a yield needs sleep.until, wait_event, invoke_function or invoke_function_async")

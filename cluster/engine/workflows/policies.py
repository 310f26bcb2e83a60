"""Reads the parts of a definition that say how something is called: targets, retries and plans."""

import re

from cluster.engine.workflows.document import Node
from cluster.engine.workflows.fields import COUNT_MAX, FieldMap, FieldReader, quoted
from cluster.engine.workflows.program import (
    CacheSpec,
    CallTarget,
    CircuitBreakerSpec,
    ExecutorPlan,
    ExecutorSpec,
    Path,
    RetryPolicy,
)
from cluster.engine.workflows.templates import TemplateParser
from flo.wire.messages.workflow_terms import WORKFLOW_NAME_BYTES_MAX
from flo.wire.run_terms import NAME_BYTES_MAX, STEPS_MAX

EXECUTORS_MAX = 32
NAMES_MAX = 100
"""For the error codes of a plan, and the events that empty its cache."""
TARGET_BYTES_MAX = 512

_BACKOFFS = ("exponential", "exponential_jitter", "linear", "constant")
_SHORT_BACKOFF = re.compile(r"(exp|exp[-_]jitter|linear|constant)(?:-([0-9]{1,9})ms)?")
_SELECTIONS = ("static-order", "round-robin", "random", "health-weighted")
_WINDOWS_MS = {"max_per_second": 1000, "max_per_minute": 60_000, "max_per_hour": 3_600_000}
_PLACEHOLDER = re.compile(r"\{([^{}]*)\}")


def read_target(fields: FieldMap, text: str, forms: str) -> CallTarget:
    """`text` is the value of `run`, and `forms` says what it may be."""
    kind, _, name = text.partition("/")
    if kind == "@workflow":
        name, _, version = name.partition(":")
        if name and max(len(name.encode()), len(version.encode())) <= WORKFLOW_NAME_BYTES_MAX:
            return {"function": f"{kind}/{name}", "version": version * (version != "latest")}
        fields.refuse("run", f"{forms}, with a name of 1 to {WORKFLOW_NAME_BYTES_MAX} bytes")
    elif kind == "@actions":
        if name.startswith(("@workflow/", "@schedule/")) or name == "@deploy":
            fields.refuse(
                "run", f"{forms}, with a name that is not reserved for the engine's own functions"
            )
        elif not 0 < len(name.encode()) <= NAME_BYTES_MAX:
            fields.refuse("run", f"{forms}, with a name of 1 to {NAME_BYTES_MAX} bytes")
    elif text:
        fields.refuse("run", forms)
    return {"function": name, "version": ""}


def read_retry(owner: FieldMap) -> RetryPolicy | None:
    keys = "max_attempts|max backoff initial_delay_ms|backoff_ms max_delay_ms within_ms"
    fields = owner.part("retry", keys)
    if not fields:
        return None
    backoff, first_ms = _backoff(fields)
    first_ms = fields.ms("initial_delay_ms", first_ms)
    return {
        "attempts": max(1, fields.count("max_attempts", 3, 0, STEPS_MAX)),
        "backoff": backoff,
        "first_ms": first_ms,
        "max_ms": fields.ms("max_delay_ms", max(first_ms, 30_000)),
        "within_ms": fields.ms("within_ms", 0),
        "initial_ms": 0,
    }


def read_poll(owner: FieldMap) -> RetryPolicy | None:
    keys = "max_attempts|max initial_delay_ms backoff base_delay_ms max_delay_ms"
    fields = owner.part("poll", keys)
    if not fields:
        return None
    backoff, first_ms = _backoff(fields)
    first_ms = fields.ms("base_delay_ms", first_ms)
    return {
        "attempts": fields.count("max_attempts", 10, 1, STEPS_MAX),
        "backoff": backoff,
        "first_ms": first_ms,
        "max_ms": fields.ms("max_delay_ms", max(first_ms, 60_000)),
        "within_ms": 0,
        "initial_ms": fields.ms("initial_delay_ms", 0),
    }


def _backoff(fields: FieldMap) -> tuple[str, int]:
    """The rule, and the default of its first pause: `exp-jitter-200ms` names both."""
    node = fields.node("backoff")
    short = _SHORT_BACKOFF.fullmatch(node.value) if node and isinstance(node.value, str) else None
    if short is None:
        return fields.choice("backoff", _BACKOFFS), 1000
    return short[1].replace("exp", "exponential").replace("-", "_"), int(short[2] or 1000)


def read_plan(
    reader: FieldReader, templates: TemplateParser, name: str, node: Node
) -> ExecutorPlan:
    keys = "executors selection health cache fallback errors|classify_error description"
    fields = FieldMap(reader, node, f"the plan {quoted(name)}", keys)
    fields.text("description")
    executors: dict[str, ExecutorSpec] = {}
    for item in fields.items("executors", EXECUTORS_MAX):
        executor = _executor(reader, item)
        if executors.setdefault(executor["name"], executor) is not executor and executor["name"]:
            reader.tell(
                item, f"the plan already has an executor {quoted(executor['name'])}: rename one"
            )
    listed = fields.node("executors", needed=True)
    if listed is not None and listed.value == []:
        reader.tell(listed, "a plan needs at least one executor")
    health = fields.part("health", "window_ms|window decay min_samples")
    fallback = fields.part("fallback", "value condition")
    value = fallback.node("value", needed=True)
    errors = fields.part("errors", "retryable fatal")
    return {
        "selection": fields.choice("selection", _SELECTIONS),
        "executors": sorted(executors.values(), key=lambda each: -each["priority"]),
        "health": {
            "window_ms": health.ms("window_ms", 300_000, 1),
            "decay": health.share("decay", 0.9),
            "samples": health.count("min_samples", 50),
        },
        "cache": _cache(templates, fields.part("cache", "ttl_ms key|key_template invalidate_on")),
        "fallback": None if value is None else templates.constant(value),
        "falls_early": fallback.choice("condition", ("exhausted", "any_error")) == "any_error",
        "retryable": errors.names("retryable", NAMES_MAX),
        "fatal": errors.names("fatal", NAMES_MAX),
    }


def _executor(reader: FieldReader, node: Node) -> ExecutorSpec:
    keys = "name run|action priority retry breaker rate_limit tracking"
    fields = FieldMap(reader, node, "an executor", keys)
    text = fields.name("run", needed=True, most=TARGET_BYTES_MAX)
    if text and not text.startswith("@"):
        text = f"@actions/{text}"
    rates = fields.part("rate_limit", " ".join(_WINDOWS_MS))
    tracking = fields.part("tracking", "mode timeout_ms")
    tracking.choice("mode", ("sync", "async"))
    return {
        "name": fields.name("name", needed=True),
        "target": read_target(fields, text, "@actions/NAME or @workflow/NAME"),
        "priority": fields.count("priority", 100, -COUNT_MAX),
        "retry": read_retry(fields),
        "breaker": _breaker(fields),
        "rates": [[ms, rates.count(key, 1)] for key, ms in _WINDOWS_MS.items() if key in rates],
        "timeout_ms": tracking.ms("timeout_ms", 0, 1),
    }


def _breaker(owner: FieldMap) -> CircuitBreakerSpec | None:
    fields = owner.part("breaker", "failure_threshold cooldown_ms half_open_max_calls")
    if not fields:
        return None
    return {
        "threshold": fields.count("failure_threshold", 5),
        "cooldown_ms": fields.ms("cooldown_ms", 60_000, 1),
        "probes": fields.count("half_open_max_calls", 2),
    }


def _cache(templates: TemplateParser, fields: FieldMap) -> CacheSpec | None:
    """Only the placeholders of a key count, since every plan has a cache of its own."""
    if not fields:
        return None
    node, text = fields.node("key"), fields.name("key", most=1024)
    key: list[Path] = [] if text else [["input", 0]]
    for inner in _PLACEHOLDER.findall(text):
        written = inner.strip().removeprefix("$.")
        if node is not None and written.startswith("input"):
            key.append(templates.path(node, f"$.{written}"))
        else:
            fields.refuse("key", "text with placeholders such as {input.customer_id}")
    rest = _PLACEHOLDER.sub("", text)
    if "{" in rest or "}" in rest or "$." in rest:
        fields.refuse("key", "text with placeholders such as {input.customer_id}")
    return {
        "ttl_ms": fields.ms("ttl_ms", 300_000, 1),
        "key": key,
        "events": fields.names("invalidate_on", NAMES_MAX),
    }

"""Checks the definition of a function, and says what it is in Flo's terms.

A *definition* is the request of RegisterFunction with all defaults, its version and its times. It
is kept in the function's `about`. It has a `status` while that is not `active`.
"""

import json
import re
from math import ceil
from time import monotonic
from weakref import WeakKeyDictionary

from cluster.engine.ironflow.calls import Message, invalid
from cluster.engine.ironflow.runs.inputs import input_of, path_into
from cluster.engine.ironflow.values import dump
from flo._validation.checks import within
from flo._validation.cron_lines import plain_rules, split_seconds
from flo.functions._store import expressions
from flo.functions._store.arguments import name_of
from flo.functions._store.endpoints import HttpEndpointConfig, check_url
from flo.functions._store.event_records import event_name
from flo.functions._store.events import Trigger
from flo.functions._store.gateway import Gateway
from flo.functions._store.schedules import Schedule, check_name, check_schedule, cron_schedule
from flo.functions._store.trigger_filters import VARIABLES
from flo.wire.limits import TTL_MS_MAX, U32_MAX
from flo.wire.messages.run import FunctionInfo, FunctionList
from flo.wire.messages.run_rules import (
    CancelOnEventRule,
    FunctionRunSettings,
    RunSchedulingRules,
    throttle_per_s,
)
from flo.wire.run_terms import CANCEL_ON_MAX, TEXT_BYTES_MAX

TAKE_LEASE_MS = 10_000
"""Until the worker acknowledges the job."""
LOSSES_MAX = 10
"""Leases in a row that a run may lose without a new step, beside its attempts."""
STICKY_MS = 5000
"""How long a run with an actor key waits for the worker that had that key last."""
TRIGGERS_MAX = 64
TIMEOUT_MS = 600_000
"""Of a function that names none."""
ATTEMPTS_MAX = 5000
"""Each may store a failed step."""

_DAY_MS = 86_400_000
_RETENTION = re.compile(r"([1-9][0-9]{0,5})([hdwy])")
_UNIT_MS = {"h": _DAY_MS // 24, "d": _DAY_MS, "w": 7 * _DAY_MS}
_YEAR_DAYS = 365.25
_RETRY = {
    "max_attempts": 3,
    "initial_delay_ms": 1000,
    "backoff_factor": 2.0,
    "max_delay_ms": 300_000,
    "on_exhausted": "fail",
}
_FRESH_S = 1.0
_ROOM_BYTES = TEXT_BYTES_MAX - 256

_recent = WeakKeyDictionary[Gateway, dict[bytes, tuple[float, Message]]]()


def checked(request: Message) -> Message:
    """The definition, still without version and times. Raises ApiError and ValidationError."""
    definition = _without_blanks(request)
    definition.pop("change_reason", None)
    function = name_of("the function's id", definition.get("id", ""))
    if function.startswith(b"@"):
        raise invalid(
            "function ids that begin with @ are reserved for the engine's own functions: use "
            "another id"
        )
    definition.setdefault("name", definition["id"])
    definition["retry"] = _checked_retry(_RETRY | definition.get("retry", {}))
    mode = definition.get("preferred_mode") or ("push" if "endpoint_url" in definition else "pull")
    definition["preferred_mode"] = mode
    if mode == "push":
        if "endpoint_url" not in definition:
            raise invalid("push mode needs an endpoint_url: set one, or use pull mode")
        check_url(definition["endpoint_url"])
    _keep_ms(definition)
    _check_choice(definition, "pause_behavior", ["hold", "release"])
    within("timeout_ms", timeout_ms_of(definition), 1, TTL_MS_MAX)
    for secret in definition.get("secrets", ()):
        name_of("a secret's name", secret)
    _check_triggers(definition)
    rules_of(definition)
    if len(about_of(definition)) > _ROOM_BYTES:
        raise invalid(f"the definition has more than {_ROOM_BYTES} bytes: shorten its metadata")
    return definition


def _without_blanks(message: Message) -> Message:
    """Protobuf does not tell a default from an absent field, and JSON shall mean the same."""
    kept: Message = {}
    for name, value in message.items():
        if name != "metadata" and isinstance(value, dict):
            value = _without_blanks(value)
        elif isinstance(value, list):
            value = [_without_blanks(each) if isinstance(each, dict) else each for each in value]
        if value and (name, value) != ("preferred_mode", "unspecified"):
            kept[name] = value
    return kept


def _check_choice(fields: Message, name: str, choices: list[str]) -> None:
    if fields.get(name, choices[0]) not in choices:
        raise invalid(f"invalid {name} {fields[name]!r:.80}: expected one of {', '.join(choices)}")


def _keep_ms(definition: Message) -> int:
    """0 stands for ever."""
    text = definition.get("recording_retention", "7d")
    if text == "forever":
        return 0
    if found := _RETENTION.fullmatch(text):
        count, unit = int(found[1]), found[2]
        ms = ceil(count * _YEAR_DAYS) * _DAY_MS if unit == "y" else count * _UNIT_MS[unit]
        if ms <= TTL_MS_MAX:
            return ms
    raise invalid(
        f"invalid recording_retention {text!r:.80}: expected hours, days, weeks or years, such as "
        f"12h, 30d, 2w or 7y, up to {TTL_MS_MAX // _DAY_MS}d, or forever"
    )


def _checked_retry(retry: Message) -> Message:
    within("max_attempts", retry["max_attempts"], 1, ATTEMPTS_MAX)
    within("initial_delay_ms", retry["initial_delay_ms"], 1, TTL_MS_MAX)
    within("max_delay_ms", retry["max_delay_ms"], 1, TTL_MS_MAX)
    if not 1 <= retry["backoff_factor"] <= 1000:
        raise invalid(f"invalid backoff_factor {retry['backoff_factor']}: expected 1 to 1000")
    _check_choice(retry, "on_exhausted", ["fail", "pause"])
    return retry


def _make_plain(cron_triggers: list[Message]) -> None:
    """A trigger has no field for a zone, so that stays in front of its rule."""
    zones: set[str] = set()
    for each in cron_triggers:
        schedule = cron_schedule(each["cron"], with_seconds=True)
        zone = schedule.timezone
        each["cron"] = schedule.rules if zone == "UTC" else f"TZ={zone} {schedule.rules}"
        zones.add(zone)
    if len(zones) > 1:
        raise invalid(
            "all cron triggers of a function must share one timezone: use the same TZ= in each"
        )


def _check_triggers(definition: Message) -> None:
    triggers = definition.get("triggers", ())
    within("the number of triggers", len(triggers), 0, TRIGGERS_MAX)
    for each in triggers:
        if "event" in each:
            event_name(each["event"], is_pattern="cron" not in each)
        elif "cron" not in each:
            raise invalid("a trigger needs an event or a cron rule")
        if "expression" in each:
            if "cron" in each:
                raise invalid("a cron trigger has no event to filter: omit its expression")
            expressions.check(each["expression"], VARIABLES)
    _make_plain([each for each in triggers if "cron" in each])
    if schedule := schedule_of(definition):
        check_name(definition["id"].encode())
        check_schedule(schedule)


def status_of(definition: Message) -> str:
    return str(definition.get("status", "active"))


def is_active(definition: Message) -> bool:
    return status_of(definition) == "active"


def timeout_ms_of(definition: Message) -> int:
    return int(definition.get("timeout_ms", TIMEOUT_MS))


def settings_of(definition: Message) -> FunctionRunSettings:
    """The API server counts attempts and computes pauses itself, so the state machine's only end a
    run that kills its workers."""
    return FunctionRunSettings(
        attempts=definition["retry"]["max_attempts"] + LOSSES_MAX,
        lease_ms=TAKE_LEASE_MS,
        task_ms=timeout_ms_of(definition),
        keep_ms=_keep_ms(definition),
    )


def rules_of(definition: Message) -> RunSchedulingRules:
    lanes: dict[str, Message] = {
        name: definition[name]
        for name in ("concurrency", "debounce", "throttle")
        if name in definition
    }
    keys = {path_into(name, it["key"]) if "key" in it else b"" for name, it in lanes.items()}
    if len(keys) > 1:
        raise invalid(
            f"{' and '.join(lanes)} have different keys: these settings must all group the "
            "function's runs by the same key expression"
        )
    limit = within("the limit", lanes.get("concurrency", {}).get("limit", 0), 0, U32_MAX)
    actor = path_into("actor_key", definition["actor_key"]) if "actor_key" in definition else b""
    key = next(iter(keys), actor)
    # One lane serves both, also below level 20.
    is_lane_of_actor = bool(actor) and actor == key
    debounce, throttle = lanes.get("debounce", {}), lanes.get("throttle")
    throttle_ms = 0
    if throttle is not None:
        period_ms = within("the period of throttle", throttle.get("period_ms", 0), 1, TTL_MS_MAX)
        count = within("the limit of throttle", throttle.get("limit", 0), 1, period_ms)
        throttle_ms = -(-period_ms // count)
    return RunSchedulingRules(
        key=key,
        concurrency=1 if is_lane_of_actor else limit,
        debounce_ms=within("the period of debounce", debounce.get("period_ms", 0), 0, TTL_MS_MAX),
        debounce_max_ms=within("max_wait_ms", debounce.get("max_wait_ms", 0), 0, TTL_MS_MAX),
        throttle_ms=throttle_ms,
        cancel_on=_cancellers(definition),
        disabled=not is_active(definition),
        release_paused=bool(lanes or actor) and definition.get("pause_behavior") == "release",
        # An endpoint has no workers that could be told apart.
        sticky_ms=STICKY_MS if actor and not endpoint_of(definition) else 0,
        actor_key=b"" if is_lane_of_actor else actor,
    )


def _cancellers(definition: Message) -> tuple[CancelOnEventRule, ...]:
    given = definition.get("cancel_on", ())
    within("the number of cancel_on", len(given), 0, CANCEL_ON_MAX)
    found = [
        CancelOnEventRule(
            event_name(each.get("event", "")).encode(),
            path_into("match", each["match"]) if "match" in each else b"",
        )
        for each in given
    ]
    return tuple(dict.fromkeys(found))


def trigger_of(definition: Message) -> Trigger | None:
    given = [each for each in definition.get("triggers", ()) if "cron" not in each]
    if not given or not is_active(definition):
        return None
    return Trigger(
        tuple([each["event"] for each in given if "expression" not in each]),
        cancel_on=tuple([each["event"] for each in definition.get("cancel_on", ())]),
        with_head=True,
        filtered=tuple(
            [(each["event"], each["expression"]) for each in given if "expression" in each]
        ),
    )


def schedule_of(definition: Message) -> Schedule | None:
    given = [each for each in definition.get("triggers", ()) if "cron" in each]
    if not given or not is_active(definition):
        return None
    inputs = [
        input_of({"name": each.get("event", "ironflow/cron"), "source": "cron"}, {})
        for each in given
        for _ in each["cron"].split(";")
    ]
    of_rules = tuple([each.decode() for each in inputs]) if len(set(inputs)) > 1 else ()
    rules, zone = plain_rules(";".join([each["cron"] for each in given]))
    rules, seconds = split_seconds(rules)
    return Schedule(rules, timezone=zone, input=inputs[0], seconds=seconds, inputs=of_rules)


def endpoint_of(definition: Message) -> HttpEndpointConfig | None:
    if definition.get("preferred_mode") != "push":
        return None
    return HttpEndpointConfig(
        definition["endpoint_url"], timeout_ms=definition.get("timeout_ms", 0)
    )


def about_of(definition: Message) -> bytes:
    """A worker of an `App` that takes over the name withdraws what the other fields announce."""
    triggers, throttle = definition.get("triggers", ()), definition.get("throttle")
    fields = {
        "on": sorted({each["event"] for each in triggers if "cron" not in each}),
        "every": ";".join([each["cron"] for each in triggers if "cron" in each]),
        "endpoint": definition["preferred_mode"] == "push",
        "throttle_per_s": throttle and throttle_per_s(throttle["limit"], throttle["period_ms"]),
    }
    return dump({name: value for name, value in fields.items() if value} | {"ironflow": definition})


def definition_in(info: FunctionInfo) -> Message:
    """A function that Ironflow has not defined gets one without a version."""
    try:
        found = json.loads(info.about)["ironflow"]
    except (ValueError, TypeError, KeyError, RecursionError):
        found = None
    if isinstance(found, dict) and found.keys() >= {"id", "retry", "version"}:
        return found
    name = info.name.decode(errors="replace")
    retry = _RETRY | {"max_attempts": min(info.settings.attempts, ATTEMPTS_MAX)}
    return {"id": name, "name": name, "retry": retry, "preferred_mode": "pull"}


async def read(gateway: Gateway, function: bytes) -> FunctionInfo | None:
    """Also a deleted function, while it has runs."""
    home = gateway.home(function)
    page = await gateway.ask(FunctionList(gateway.namespace, home, function, limit=1), home)
    return next((each for each in page.functions if each.name == function), None)


async def recent(gateway: Gateway, function: bytes) -> Message:
    """The definition of a function that has runs, as it was at most a second ago."""
    known = _recent.setdefault(gateway, {})
    if function not in known or monotonic() - known[function][0] > _FRESH_S:
        info = await read(gateway, function)
        if info is None:
            return {"retry": _RETRY}
        known[function] = monotonic(), definition_in(info)
    return known[function][1]


def forget(function: bytes) -> None:
    for known in _recent.values():
        known.pop(function, None)

"""The messages of the Connect methods that are served, for both JSON and protobuf.

A field is `name:number:type`, and a list has `*` after its type. The number 0 marks a field that
only JSON has. A payload has two numbers: that of its object, and that of its twin for other values.
To add a service, add its methods, and the messages and enums that they name.
"""

from functools import cache
from typing import NamedTuple

INTEGERS = {"i32": range(-(2**31), 2**31), "i64": range(-(2**63), 2**63), "u64": range(2**64)}
ITEMS_MAX = 10_000
"""Of a list in a request, outside payloads."""

_EVENT = "event:1:str data:2+6:payload idempotency_key:3:str"
_ID = "id:1:str"
_PAGE = "next_cursor:2:str total_count:3:i32"
_STARTED = "run_ids:1:str* event_id:2:str"
_JSON_ONLY = "pause_behavior:0:str recording_retention:0:str"
_DEFINITION = (
    "id:1:str name:2:str description:3:str triggers:4:Trigger* retry:5:RetryConfig"
    " timeout_ms:6:i32 concurrency:7:ConcurrencyConfig preferred_mode:8:ExecutionMode"
    f" endpoint_url:9:str actor_key:10:str {_JSON_ONLY}"
)

METHODS = {
    "IronflowService/RegisterFunction": (
        f"{_DEFINITION} secrets:11:str* recording:12:bool metadata:15:object change_reason:16:str"
        " debounce:17:DebounceConfig cancel_on:19:CancelOnSpec* recording_profile:20:str"
        " circuit_breaker:21:CircuitBreakerConfig throttle:22:ThrottleConfig",
        "function:1:Function created:2:bool",
    ),
    "IronflowService/GetFunction": (_ID, "Function"),
    "IronflowService/ListFunctions": (
        "status:1:FunctionStatus limit:2:i32 cursor:3:str name:4:str mode:5:str offset:6:i32",
        f"functions:1:Function* {_PAGE}",
    ),
    "IronflowService/InvokeFunction": (
        "function_id:1:str data:2+3:payload idempotency_key:4:str",
        "run_id:1:str event_id:2:str",
    ),
    "IronflowService/UpdateFunctionStatus": (f"{_ID} status:2:FunctionStatus", "Function"),
    "IronflowService/DeleteFunction": (_ID, ""),
    "IronflowService/Trigger": ("TriggerRequest", "TriggerResponse"),
    "IronflowService/Emit": ("TriggerRequest", "TriggerResponse"),
    "IronflowService/TriggerSync": (
        f"{_EVENT} timeout_ms:4:i32 metadata:5:object version:7:i32",
        "results:1:RunResult* event_id:2:str",
    ),
    "IronflowService/InvokeFunctionSync": (
        "function_id:1:str data:2+6:payload timeout_ms:3:i32 idempotency_key:4:str"
        " metadata:5:object",
        "result:1:RunResult",
    ),
    "IronflowService/TriggerBatch": ("events:1:TriggerRequest*", "results:1:TriggerResponse*"),
    "IronflowService/GetRun": (_ID, "Run"),
    "IronflowService/ListRuns": (
        "function_id:1:str status:2:RunStatus since:3:time until:4:time limit:5:i32 cursor:6:str"
        " offset:7:i32 search:8:str event_id:9:str statuses:10:RunStatus*",
        f"runs:1:Run* {_PAGE}",
    ),
    "IronflowService/GetRunSteps": ("run_id:1:str", "steps:1:Step*"),
    "IronflowService/CancelRun": (f"{_ID} reason:2:str", "Run"),
    "IronflowService/DeleteRun": (_ID, ""),
    "IronflowService/DeleteRuns": (
        "function_id:1:str status:2:RunStatus until:3:time",
        "deleted:1:i64",
    ),
    "IronflowService/PatchStep": ("step_id:1:str output:2+4:payload reason:3:str", "Step"),
    "IronflowService/ResumeRun": ("run_id:1:str from_step:2:str", "Run"),
    "IronflowService/RetryRun": (f"{_ID} from_step:2:str", "Run"),
    "IronflowService/Health": ("", "status:1:str timestamp:2:time"),
    "IronflowService/Info": (
        "",
        "version:1:str go_version:2:str started_at:3:time function_count:4:i32 active_runs:5:i32"
        " connected_workers:6:i32",
    ),
    "PubSubService/Emit": (
        "event:1:str data:2+7:payload idempotency_key:3:str metadata:4:object namespace:5:str"
        " version:6:i32",
        _STARTED,
    ),
    "PubSubService/Publish": (
        "topic:1:str data:2+4:payload idempotency_key:3:str",
        "event_id:1:str sequence:2:u64 duplicate:3:bool",
    ),
    "PubSubService/ListTopics": ("", "topics:1:TopicInfo*"),
    "PubSubService/GetTopicStats": (
        "topic:1:str",
        "name:1:str message_count:2:i64 consumer_count:3:i32 lag:4:i64 first_seq:5:u64"
        " last_seq:6:u64",
    ),
    "PubSubService/Subscribe": ("pattern:1:str options:2:SubscribeOptions", "SubscriptionEvent"),
}
"""The request and the reply of each: its fields, or the name of a shared message."""

SHORT_ENUMS = frozenset({"IronflowService/TriggerSync"})
"""Methods whose JSON replies say "failed", with which JavaScript's SDK compares a status."""

MESSAGES = {
    "CancelOnSpec": "event:1:str match:2:str",
    "CircuitBreakerConfig": (
        "failure_threshold:1:i32 open_duration_ms:2:i32 max_open_duration_ms:3:i32"
    ),
    "ConcurrencyConfig": "limit:1:i32 key:2:str",
    "DebounceConfig": "period_ms:1:i32 key:2:str max_wait_ms:3:i64",
    "Error": (
        "message:1:str code:2:str stack:3:str retryable:4:bool details:5:object"
        " retry_after_ms:6:i64"
    ),
    "EventMetadata": "timestamp:1:time source:2:str namespace:3:str custom:4:object",
    "Function": (
        f"{_DEFINITION} status:11:FunctionStatus version:12:i32 created_at:13:time"
        " updated_at:14:time recording:15:bool metadata:18:object debounce:19:DebounceConfig"
        " cancel_on:21:CancelOnSpec* recording_profile:22:str next_run:23:time"
        " circuit_breaker:24:CircuitBreakerConfig throttle:25:ThrottleConfig"
    ),
    "RetryConfig": (
        "max_attempts:1:i32 initial_delay_ms:2:i32 backoff_factor:3:f64 max_delay_ms:4:i32"
        " on_exhausted:5:str"
    ),
    "Run": (
        "id:1:str function_id:2:str event_id:3:str execution_mode:4:ExecutionMode worker_id:5:str"
        " actor_id:6:str input:7+22:payload output:8+23:payload error:9:Error status:10:RunStatus"
        " attempt:11:i32 max_attempts:12:i32 started_at:13:time ended_at:14:time"
        " created_at:17:time updated_at:18:time pause_requested:19:bool pause_reason:20:str"
        " function_version:21:i32 resume_from_step:24:str parent_run_id:25:str"
        " parent_step_id:26:str timeout_at:27:time environment_id:28:str version:29:i32"
        " claimed_by:30:str claimed_at:31:time cancellation_cause:32:str error_value:33:value"
        " event_name:34:str"
    ),
    "RunResult": (
        "run_id:1:str function_id:2:str status:3:RunStatus output:4+8:payload error:5:Error"
        " duration_ms:6:i32 wait_timed_out:7:bool"
    ),
    "Step": (
        "id:1:str run_id:2:str step_id:3:str step_type:4:StepType sequence:5:i32"
        " status:6:StepStatus input:7+19:payload input_hash:8:str output:9+20:payload"
        " error:10:Error attempt:11:i32 duration_ms:12:i32 started_at:13:time ended_at:14:time"
        " original_output:15+21:payload patched_at:16:time patched_by:17:str"
        " compensation_for:18:str duration_ms_full:22:i64 sleep_until:23:time"
        " wait_event_name:24:str wait_timeout:25:time created_at:26:time updated_at:27:time"
        " error_value:28:value stored_status:29:str child_run_id:30:str"
    ),
    "SubscribeOptions": (
        "replay:1:i32 include_metadata:2:bool filter:3:str namespace:4:str consumer_group:5:str"
        " ack_mode:6:AckMode backpressure:7:BackpressureMode start_after_sequence:8:u64"
    ),
    "SubscriptionEvent": (
        "subscription_id:1:str event_id:2:str topic:3:str data:4+8:payload"
        " metadata:5:EventMetadata sequence:6:u64 delivery_attempt:7:i32"
    ),
    "ThrottleConfig": "limit:1:i32 period_ms:2:i32 key:3:str",
    "TopicInfo": (
        "name:1:str message_count:2:i64 consumer_count:3:i32 first_message_at:4:time"
        " last_message_at:5:time"
    ),
    "Trigger": "event:1:str expression:2:str cron:3:str",
    "TriggerRequest": f"{_EVENT} metadata:4:object version:5:i32",
    "TriggerResponse": f"{_STARTED} error:3:Error",
}


class Enum(NamedTuple):
    prefix: str
    """Of the full names, which JSON has."""
    numbers: dict[str, int]


def _enum(prefix: str, names: str, first: int = 1) -> Enum:
    return Enum(prefix, {name: number for number, name in enumerate(names.split(), first)})


ENUMS = {
    "AckMode": _enum("ACK_MODE_", "auto manual"),
    "BackpressureMode": _enum("BACKPRESSURE_MODE_", "drop block buffer"),
    "ExecutionMode": _enum("EXECUTION_MODE_", "push pull"),
    "FunctionStatus": _enum("FUNCTION_STATUS_", "active paused archived"),
    "RunStatus": _enum(
        "RUN_STATUS_", "running completed failed cancelled paused waiting_for_capacity waiting", 2
    ),
    "StepStatus": _enum(
        "STEP_STATUS_", "pending running completed failed sleeping waiting timed_out retrying dead"
    ),
    "StepType": _enum("STEP_TYPE_", "invoke sleep wait_for_event compensate invoke_function"),
}


class Field(NamedTuple):
    name: str
    number: int
    kind: str
    is_list: bool = False
    twin: int = 0
    """The number of a payload's field for what is no object."""


@cache
def fields_of(shape: str) -> dict[str, Field]:
    """`shape` is the name of a shared message, or a text of fields."""
    fields = {}
    for text in MESSAGES.get(shape, shape).split():
        name, numbers, kind = text.split(":")
        number, _, twin = numbers.partition("+")
        fields[name] = Field(name, int(number), kind.rstrip("*"), kind[-1] == "*", int(twin or 0))
    return fields


def clamped(kind: str, number: int) -> int:
    """For replies: a run may take more milliseconds than its field of 32 bits holds."""
    bounds = INTEGERS[kind]
    return max(bounds.start, min(int(number), bounds.stop - 1))

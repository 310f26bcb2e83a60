"""The messages for functions, events and runs."""

METHODS = {
    "IronflowService/RegisterFunction": (
        "id:1:str name:2:str description:3:str triggers:4:Trigger* retry:5:RetryConfig"
        " timeout_ms:6:i32 concurrency:7:ConcurrencyConfig preferred_mode:8:ExecutionMode"
        " endpoint_url:9:str actor_key:10:str pause_behavior:0:str recording_retention:0:str"
        " secrets:11:str* recording:12:bool metadata:15:object change_reason:16:str"
        " debounce:17:DebounceConfig cancel_on:19:CancelOnSpec* recording_profile:20:str"
        " circuit_breaker:21:CircuitBreakerConfig throttle:22:ThrottleConfig",
        "function:1:Function created:2:bool",
    ),
    "IronflowService/GetFunction": ("id:1:str", "Function"),
    "IronflowService/ListFunctions": (
        "status:1:FunctionStatus limit:2:i32 cursor:3:str name:4:str mode:5:str offset:6:i32",
        "functions:1:Function* next_cursor:2:str total_count:3:i32",
    ),
    "IronflowService/InvokeFunction": (
        "function_id:1:str data:2+3:payload idempotency_key:4:str",
        "run_id:1:str event_id:2:str",
    ),
    "IronflowService/UpdateFunctionStatus": ("id:1:str status:2:FunctionStatus", "Function"),
    "IronflowService/DeleteFunction": ("id:1:str", ""),
    "IronflowService/Trigger": ("TriggerRequest", "TriggerResponse"),
    "IronflowService/Emit": ("TriggerRequest", "TriggerResponse"),
    "IronflowService/TriggerSync": (
        "event:1:str data:2+6:payload idempotency_key:3:str timeout_ms:4:i32 metadata:5:object"
        " version:7:i32",
        "results:1:RunResult* event_id:2:str",
    ),
    "IronflowService/InvokeFunctionSync": (
        "function_id:1:str data:2+6:payload timeout_ms:3:i32 idempotency_key:4:str"
        " metadata:5:object",
        "result:1:RunResult",
    ),
    "IronflowService/TriggerBatch": ("events:1:TriggerRequest*", "results:1:TriggerResponse*"),
    "IronflowService/GetRun": ("id:1:str", "Run"),
    "IronflowService/ListRuns": (
        "function_id:1:str status:2:RunStatus since:3:time until:4:time limit:5:i32 cursor:6:str"
        " offset:7:i32 search:8:str event_id:9:str statuses:10:RunStatus*",
        "runs:1:Run* next_cursor:2:str total_count:3:i32",
    ),
    "IronflowService/GetRunSteps": ("run_id:1:str", "steps:1:Step*"),
    "IronflowService/CancelRun": ("id:1:str reason:2:str", "Run"),
    "IronflowService/DeleteRun": ("id:1:str", ""),
    "IronflowService/DeleteRuns": (
        "function_id:1:str status:2:RunStatus until:3:time",
        "deleted:1:i64",
    ),
    "IronflowService/PatchStep": ("step_id:1:str output:2+4:payload reason:3:str", "Step"),
    "IronflowService/ResumeRun": ("run_id:1:str from_step:2:str", "Run"),
    "IronflowService/PauseRun": ("run_id:1:str", "status:1:str"),
    "IronflowService/GetPausedState": (
        "run_id:1:str",
        "steps:1:PausedStepInfo* next_step_hint:2:str pause_reason:3:str",
    ),
    "IronflowService/InjectStepOutput": (
        "run_id:1:str step_id:2:str new_output:3:json reason:4:str",
        "step_id:1:str previous_output:2:json",
    ),
    "IronflowService/Health": ("", "status:1:str timestamp:2:time"),
    "IronflowService/Info": (
        "",
        "version:1:str go_version:2:str started_at:3:time function_count:4:i32 active_runs:5:i32"
        " connected_workers:6:i32",
    ),
    "IronflowService/RetryRun": ("id:1:str from_step:2:str", "Run"),
}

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
    "Function": (
        "id:1:str name:2:str description:3:str triggers:4:Trigger* retry:5:RetryConfig"
        " timeout_ms:6:i32 concurrency:7:ConcurrencyConfig preferred_mode:8:ExecutionMode"
        " endpoint_url:9:str actor_key:10:str pause_behavior:0:str recording_retention:0:str"
        " status:11:FunctionStatus version:12:i32 created_at:13:time updated_at:14:time"
        " recording:15:bool metadata:18:object debounce:19:DebounceConfig"
        " cancel_on:21:CancelOnSpec* recording_profile:22:str next_run:23:time"
        " circuit_breaker:24:CircuitBreakerConfig throttle:25:ThrottleConfig"
    ),
    "PausedStepInfo": (
        "id:1:str name:2:str output:3:json injected:4:bool completed_at:5:time step_type:6:str"
        " status:7:str error:8:json"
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
    "ThrottleConfig": "limit:1:i32 period_ms:2:i32 key:3:str",
    "Trigger": "event:1:str expression:2:str cron:3:str",
    "TriggerRequest": (
        "event:1:str data:2+6:payload idempotency_key:3:str metadata:4:object version:5:i32"
    ),
    "TriggerResponse": "run_ids:1:str* event_id:2:str error:3:Error",
}

"""The messages for streaming workers."""

METHODS = {
    "WorkerService/Connect": (
        "register:1:WorkerRegister heartbeat:2:WorkerHeartbeat step_started:3:StepStarted"
        " step_completed:4:StepCompleted step_failed:5:StepFailed step_yielded:6:StepYielded"
        " job_completed:7:JobCompleted job_failed:8:JobFailed job_ack:9:JobAck job_nack:10:JobNack",
        "registered:1:WorkerRegistered job:2:JobAssignment step_ack:3:StepAck resume:4:ResumeJob"
        " cancel:5:CancelJob shutdown:6:Shutdown lease_refresh:7:LeaseRefreshResult",
    ),
}

MESSAGES = {
    "ActiveJob": (
        "job_id:1:str started_at:2:time run_id:3:str execution_seq:4:i64 lease_token:5:str"
    ),
    "CancelJob": "job_id:1:str reason:2:str",
    "CompletedStep": (
        "step_id:1:str name:2:str output:3+4:payload status:5:str error_json:6:json"
        " output_json:7:json"
    ),
    "Event": (
        "id:1:str name:2:str data:3+12:payload idempotency_key:4:str source:5:str"
        " timestamp:6:time metadata:7:object version:8:i32 entity_id:9:str entity_type:10:str"
        " entity_version:11:i64 emitted_by:13:str"
    ),
    "ExecutedStep": (
        "id:1:str name:2:str type:3:str status:4:str output:5+9:payload error:6:Error"
        " compensation_for:7:str duration_ms:8:i32"
    ),
    "InvokeFunctionAsyncYield": "function_id:1:str input_json:2:json",
    "InvokeFunctionYield": "function_id:1:str input_json:2:json invoke_timeout_ms:3:i64",
    "JobAck": "job_id:1:str run_id:2:str execution_seq:3:i64 lease_token:4:str",
    "JobAssignment": (
        "job_id:1:str run_id:2:str function_id:3:str event:4:Event"
        " completed_steps:5:CompletedStep* actor_id:6:str attempt:7:i32 context:8:JobContext"
        " execution_seq:9:i64 lease_token:10:str lease_expires_at:11:time max_attempts:12:i32"
        " on_exhausted:13:str"
    ),
    "JobCompleted": (
        "job_id:1:str output:2+6:payload duration_ms:3:i32 execution_seq:4:i64 lease_token:5:str"
    ),
    "JobContext": "trace_id:1:str metadata:2:map secrets:3:map",
    "JobFailed": (
        "job_id:1:str error:2:Error duration_ms:3:i32 steps:4:ExecutedStep* execution_seq:5:i64"
        " lease_token:6:str"
    ),
    "JobNack": (
        "job_id:1:str run_id:2:str execution_seq:3:i64 lease_token:4:str reason:5:JobNackReason"
    ),
    "LeaseRefreshResult": "segments:1:SegmentLeaseStatus*",
    "ResumeJob": "job_id:1:str step_id:2:str resume_type:3:str resume_data:4+5:payload",
    "SegmentLeaseStatus": "run_id:1:str execution_seq:2:i64 state:3:LeaseState",
    "Shutdown": "reason:1:str drain_timeout_ms:2:i32",
    "SleepYield": "until:1:time",
    "StepAck": "step_id:1:str accepted:2:bool error:3:str",
    "StepCompleted": (
        "job_id:1:str step_id:2:str output:3+7:payload duration_ms:4:i32 execution_seq:5:i64"
        " lease_token:6:str"
    ),
    "StepFailed": (
        "job_id:1:str step_id:2:str error:3:Error duration_ms:4:i32 execution_seq:5:i64"
        " lease_token:6:str"
    ),
    "StepStarted": (
        "job_id:1:str step_id:2:str name:3:str step_type:4:StepType execution_seq:5:i64"
        " lease_token:6:str"
    ),
    "StepYielded": (
        "job_id:1:str step_id:2:str execution_seq:5:i64 lease_token:6:str sleep:3:SleepYield"
        " wait_event:4:WaitEventYield invoke_function:7:InvokeFunctionYield"
        " invoke_function_async:8:InvokeFunctionAsyncYield"
    ),
    "WaitEventYield": (
        "event_name:1:str match_expression:2:str match_value:3:str timeout:4:time"
        " payload_json:5:json on_timeout:6:str"
    ),
    "WorkerHeartbeat": (
        "worker_id:1:str active_jobs:2:i32 jobs:3:ActiveJob* metrics:4:WorkerMetrics"
    ),
    "WorkerMetrics": (
        "cpu_percent:1:f64 memory_percent:2:f64 jobs_completed:3:i64 jobs_failed:4:i64"
    ),
    "WorkerRegister": (
        "worker_id:1:str hostname:2:str function_ids:3:str* max_concurrent_jobs:4:i32"
        " labels:5:map version:6:WorkerVersion"
    ),
    "WorkerRegistered": "worker_id:1:str heartbeat_interval_ms:2:i32",
    "WorkerVersion": "sdk:1:str runtime:2:str",
}

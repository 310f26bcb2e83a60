"""The messages for time travel and the audit trail."""

METHODS = {
    "TimeTravelService/GetRunStateAt": (
        "run_id:1:str timestamp:2:time",
        "snapshot:1:TimeTravelRunStateSnapshot",
    ),
    "TimeTravelService/GetRunTimeline": ("run_id:1:str", "events:1:TimeTravelTimelineEvent*"),
    "TimeTravelService/GetStepOutputAt": (
        "run_id:1:str step_id:2:str timestamp:3:time",
        "step_id:1:str status:2:str output:3:json original_output:4:json patched:5:bool"
        " injected:6:bool",
    ),
    "AuditService/GetAuditTrail": (
        "run_id:1:str event_type:2:str from_timestamp:3:str to_timestamp:4:str limit:5:i32"
        " cursor:6:str",
        "events:1:AuditEvent* total_count:2:i32 next_cursor:3:str",
    ),
}

MESSAGES = {
    "AuditEvent": (
        "id:1:str run_id:2:str function_id:3:str step_id:4:str event_type:5:str"
        " payload:6+9:payload metadata:7:map created_at:8:time environment_id:10:str"
        " metadata_value:11:value scope:12:str platform_key_id:13:str platform_user_id:14:str"
        " impersonated_org_id:15:str"
    ),
    "TimeTravelRunStateSnapshot": (
        "run_id:1:str function_id:2:str status:3:str input:4:json steps:5:TimeTravelStepSnapshot*"
        " timestamp:6:time created_at:7:time"
    ),
    "TimeTravelStepSnapshot": (
        "step_id:1:str name:2:str type:3:str sequence:4:i32 status:5:str output:6:json"
        " error:7:json original_output:8:json started_at:9:time completed_at:10:time"
        " duration_ms:11:i32 injected:12:bool patched:13:bool"
    ),
    "TimeTravelTimelineEvent": (
        "id:1:str event_type:2:str step_id:3:str step_name:4:str summary:5:str significant:6:bool"
        " timestamp:7:time"
    ),
}

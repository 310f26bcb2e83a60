"""The messages for projections."""

METHODS = {
    "ProjectionService/RegisterProjection": (
        "name:1:str events:2:str* partition_key:3:str version:4:i32 mode:5:str change_reason:6:str",
        "status:1:str last_event_seq:2:i64",
    ),
    "ProjectionService/UnregisterProjection": ("name:1:str", ""),
    "ProjectionService/PollProjectionEvents": (
        "name:1:str batch_size:2:i32 partition:3:str lease:4:ProjectionLease position:5:i64",
        "events:1:ProjectionEvent* current_state:2+4:payload last_event_seq:3:i64 position:5:i64",
    ),
    "ProjectionService/StreamProjectionEvents": (
        "name:1:str batch_size:2:i32 partition:3:str accept_heartbeats:4:bool"
        " lease:5:ProjectionLease position:6:i64",
        "ProjectionEvent",
    ),
    "ProjectionService/SaveProjectionState": (
        "name:1:str partition_key:2:str state:3+7:payload last_event_id:4:str"
        " last_event_seq:5:i64 last_event_time:6:time lease:8:ProjectionLease",
        "ok:1:bool",
    ),
    "ProjectionService/AckProjectionEvents": (
        "name:1:str last_event_id:2:str last_event_seq:3:i64 lease:4:ProjectionLease",
        "ok:1:bool",
    ),
    "ProjectionService/AcquireProjectionLease": (
        "name:1:str",
        "granted:1:bool lease:2:ProjectionLease ttl:3:span",
    ),
    "ProjectionService/RenewProjectionLease": ("name:1:str lease:2:ProjectionLease", "ttl:1:span"),
    "ProjectionService/ReleaseProjectionLease": ("name:1:str lease:2:ProjectionLease", ""),
    "ProjectionService/GetProjection": (
        "name:1:str partition:2:str as_of:3:time",
        "name:1:str partition:2:str state:3+8:payload last_event_id:4:str last_event_time:5:time"
        " version:6:i64 mode:7:str registry:9:ProjectionInfo state_last_event_seq:10:i64"
        " state_updated_at:11:time state_environment_id:12:str",
    ),
    "ProjectionService/ListProjections": (
        "status:1:str mode:2:str limit:3:i32 offset:4:i32",
        "projections:1:ProjectionInfo* total_count:2:i32",
    ),
    "ProjectionService/GetProjectionStatus": (
        "name:1:str",
        "name:1:str status:2:str mode:3:str last_event_seq:4:i64 lag:5:i64 error_message:6:str"
        " updated_at:7:time rebuild_target_seq:8:i64 rebuild_start_cursor:9:i64"
        " rebuild_started_at:10:time",
    ),
    "ProjectionService/RebuildProjection": (
        "name:1:str partition:2:str from_event_id:3:str dry_run:4:bool to_event_id:5:str",
        "job:1:RebuildJob",
    ),
    "ProjectionService/GetRebuildJob": ("name:1:str", "job:1:RebuildJob"),
    "ProjectionService/CancelRebuild": ("name:1:str", "status:1:str"),
    "ProjectionService/PauseProjection": ("name:1:str", "status:1:str"),
    "ProjectionService/ResumeProjection": ("name:1:str", "status:1:str"),
    "ProjectionService/CreateSQLProjection": (
        "name:1:str table_sql:2:str event_handlers:3:map events:4:str* description:5:str",
        "name:1:str status:2:str",
    ),
    "ProjectionService/QuerySQLProjection": (
        "name:1:str where:2:str order_by:3:str limit:4:i32 offset:5:i32",
        "columns:1:str* rows:2:QuerySQLRow* total_count:3:i32",
    ),
    "ProjectionService/WaitProjectionCatchup": (
        "WaitProjectionCatchupRequest",
        "WaitProjectionCatchupResponse",
    ),
    "ProjectionService/WaitProjectionCatchupBatch": (
        "items:1:WaitItem* timeout:2:span",
        "results:1:WaitItemResult*",
    ),
    "ProjectionService/WaitForEvent": (
        "event_id:1:str projection:2:str partition:3:str timeout:4:span",
        "WaitProjectionCatchupResponse",
    ),
    "ProjectionService/WaitProjectionCatchupStream": (
        "WaitProjectionCatchupRequest",
        "kind:1:WaitStreamFrameKind current_seq:2:u64 target_seq:3:u64 behind_by_events:4:i64"
        " caught_up:5:bool timed_out:6:bool error:7:str mode:8:str",
    ),
}

MESSAGES = {
    "ProjectionEvent": (
        "id:1:str name:2:str data:3+9:payload seq:4:i64 timestamp:5:time source:6:str"
        " metadata:7:object kind:8:ProjectionEventKind entity_id:10:str entity_type:11:str"
        " entity_version:12:i64"
    ),
    "ProjectionInfo": (
        "name:1:str mode:2:str status:3:str events:4:str* partition_key:5:str version:6:i32"
        " last_event_seq:7:i64 created_at:8:time updated_at:9:time environment_id:10:str"
        " error_message:11:str type:12:str sql_definition:13:str event_handlers:14:object"
        " description:15:str rebuild_target_seq:16:i64 rebuild_start_cursor:17:i64"
        " rebuild_started_at:18:time version_full:19:i64"
    ),
    "ProjectionLease": "token:1:str epoch:2:i64",
    "QuerySQLRow": "values:1:str* typed_values:2:value*",
    "RebuildJob": (
        "job_id:1:str projection_name:2:str status:3:str events_processed:4:i64"
        " total_events:5:i64 progress:6:f64 started_at:7:time estimated_remaining:8:span"
        " error:9:str from_event_id:10:str to_event_id:11:str partition:12:str dry_run:13:bool"
    ),
    "WaitItem": "name:1:str min_seq:2:u64 partition:3:str",
    "WaitItemResult": "result:1:WaitProjectionCatchupResponse error:2:str",
    "WaitProjectionCatchupRequest": "name:1:str min_seq:2:u64 timeout:3:span partition:4:str",
    "WaitProjectionCatchupResponse": (
        "caught_up:1:bool timed_out:2:bool current_seq:3:u64 target_seq:4:u64"
        " behind_by_events:5:i64 rebuilding:6:bool mode:7:str"
    ),
}

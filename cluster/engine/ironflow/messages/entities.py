"""The messages for entity streams."""

METHODS = {
    "EntityStreamService/AppendEvent": (
        "entity_id:1:str entity_type:2:str event_name:3:str data:4+9:payload"
        " expected_version:5:i64 idempotency_key:6:str version:7:i32 metadata:8:object",
        "entity_version:1:i64 event_id:2:str sequence:3:u64",
    ),
    "EntityStreamService/ReadStream": (
        "entity_id:1:str from_version:2:i64 limit:3:i32 direction:4:str",
        "events:1:StreamEvent* total_count:2:i32",
    ),
    "EntityStreamService/GetStreamInfo": ("entity_id:1:str", "GetStreamInfoResponse"),
    "EntityStreamService/ListStreams": (
        "entity_type:1:str limit:2:i32 offset:3:i32 search:4:str include_deleted:5:bool",
        "streams:1:GetStreamInfoResponse* total_count:2:i32",
    ),
    "EntityStreamService/GetEntityHistory": (
        "entity_id:1:str from_version:2:i64 limit:3:i32 direction:4:str from_timestamp:5:time"
        " to_timestamp:6:time",
        "entries:1:EntityHistoryEntry* next_cursor:2:i64 total_events:3:i64"
        " info:4:EntityHistoryInfo",
    ),
    "EntityStreamService/CreateSnapshot": (
        "entity_id:1:str entity_type:2:str entity_version:3:i64 state:4+5:payload",
        "snapshot_id:1:str",
    ),
    "EntityStreamService/GetSnapshot": (
        "entity_id:1:str before_version:2:i64",
        "snapshot_id:1:str entity_id:2:str entity_type:3:str entity_version:4:i64"
        " state:5+7:payload created_at:6:time",
    ),
    "EntityStreamService/DeleteStream": ("entity_id:1:str purge:2:bool", "entity_version:1:i64"),
}

MESSAGES = {
    "EntityHistoryEntry": (
        "event_id:1:str event_name:2:str event_data:3+9:payload entity_version:4:i64"
        " schema_version:5:i32 source:6:str timestamp:7:time runs:8:EntityHistoryRun*"
    ),
    "EntityHistoryInfo": (
        "entity_id:1:str entity_type:2:str current_version:3:i64 total_event_count:4:i64"
        " created_at:5:time updated_at:6:time"
    ),
    "EntityHistoryRun": (
        "run_id:1:str function_id:2:str status:3:str duration_ms:4:i32 started_at:5:time"
        " ended_at:6:time steps:7:EntityHistoryStep* duration_ms_full:8:i64"
    ),
    "EntityHistoryStep": (
        "step_id:1:str name:2:str step_type:3:str status:4:str duration_ms:5:i32"
        " error_message:6:str duration_ms_full:7:i64"
    ),
    "GetStreamInfoResponse": (
        "entity_id:1:str entity_type:2:str version:3:i64 event_count:4:i64 created_at:5:time"
        " updated_at:6:time deleted:7:bool"
    ),
    "StreamEvent": (
        "id:1:str name:2:str data:3+9:payload entity_version:4:i64 version:5:i32 timestamp:6:time"
        " source:7:str metadata:8:object environment_id:10:str idempotency_key:11:str"
        " processed:12:bool run_id:13:str webhook_source_id:14:str schema_hash:15:str"
        " created_at:16:time entity_id:17:str entity_type:18:str nats_seq:19:i64 emitted_by:20:str"
    ),
}

"""The messages for the schema registry."""

METHODS = {
    "EventSchemaService/RegisterSchema": (
        "event_name:1:str version:2:i32 schema_json:3:str description:4:str change_reason:5:str",
        "status:1:str",
    ),
    "EventSchemaService/GetSchema": (
        "event_name:1:str version:2:i32",
        "event_name:1:str version:2:i32 schema_json:3:str description:4:str created_at:5:time"
        " environment_id:6:str",
    ),
    "EventSchemaService/ListSchemas": (
        "event_name:1:str limit:2:i32 offset:3:i32",
        "schemas:1:SchemaInfo* total_count:2:i32",
    ),
    "EventSchemaService/DeleteSchema": ("event_name:1:str version:2:i32 change_reason:3:str", ""),
    "EventSchemaService/TestUpcast": (
        "event_name:1:str from_version:2:i32 to_version:3:i32 data:4+5:payload",
        "data:1+3:payload steps_applied:2:UpcastStep*",
    ),
    "EventSchemaService/CheckEnforcement": (
        "event_name:1:str traffic_window_hours:2:i32",
        "mode:1:str schemas:2:SchemaCheck* traffic_window_hours:3:i32 total_schemas:4:i32",
    ),
}

MESSAGES = {
    "SchemaCheck": (
        "event_name:1:str schema_hash:3:str version:2:i32 asserts:4:bool compile_error:5:str"
        " traffic:6:SchemaTraffic* traffic_truncated:7:bool"
    ),
    "SchemaInfo": (
        "event_name:1:str version:2:i32 description:3:str created_at:4:time schema_json:5:str"
        " environment_id:6:str"
    ),
    "SchemaTraffic": "version:1:i32 schema_hash:2:str count:3:i64",
    "UpcastStep": "from_version:1:i32 to_version:2:i32 description:3:str",
}

"""The messages for webhooks."""

METHODS = {
    "WebhookService/CreateWebhookSource": (
        "event_prefix:2:str verify_header:3:str verify_algorithm:4:str verify_secret:5:str"
        " metadata:6:object name:7:str verify_config:8:WebhookVerifyConfig schema_version:9:i32",
        "WebhookSource",
    ),
    "WebhookService/GetWebhookSource": ("id:1:str", "WebhookSource"),
    "WebhookService/ListWebhookSources": (
        "limit:1:i32 offset:2:i32",
        "sources:1:WebhookSource* total_count:2:i32",
    ),
    "WebhookService/UpdateWebhookSource": (
        "id:1:str name:2:str verify_header:3:str verify_algorithm:4:str metadata:5:object"
        " verify_config:6:WebhookVerifyConfig expected_updated_at:7:time schema_version:8:i32",
        "WebhookSource",
    ),
    "WebhookService/RotateWebhookSecret": (
        "id:1:str verify_secret:2:str grace_seconds:3:i32 expected_updated_at:4:time",
        "WebhookSource",
    ),
    "WebhookService/ExpireWebhookSecretPrev": (
        "id:1:str expected_updated_at:2:time",
        "WebhookSource",
    ),
    "WebhookService/DisableWebhookSignatureVerification": (
        "id:1:str grace_seconds:2:i32 expected_updated_at:3:time",
        "WebhookSource",
    ),
    "WebhookService/RotateWebhookIngestToken": (
        "id:1:str expected_updated_at:2:time",
        "WebhookSource",
    ),
    "WebhookService/TestWebhookVerifyConfig": (
        "verify_config:1:WebhookVerifyConfig body:2:str headers:3:map verify_secret:4:str"
        " source_id:5:str",
        "verified:1:bool signing_string:2:str computed_signature:3:str"
        " presented_signatures:4:str* resolved_timestamp:5:str resolved_event_name:6:str"
        " resolved_dedup_id:7:str error:8:str",
    ),
    "WebhookService/DeleteWebhookSource": ("id:1:str", ""),
    "WebhookService/ListWebhookDeliveries": (
        "source_id:1:str status:2:str limit:3:i32 offset:4:i32",
        "deliveries:1:WebhookDelivery* total_count:2:i32",
    ),
}

MESSAGES = {
    "WebhookDelivery": (
        "id:1:str source_id:2:str external_id:3:str status:4:str event_id:5:str error:6:str"
        " created_at:7:time request_body:8:str request_headers:9:object signature_key:10:str"
    ),
    "WebhookSource": (
        "id:1:str event_prefix:2:str verify_header:3:str verify_algorithm:4:str source_type:5:str"
        " metadata:6:object created_at:7:time updated_at:8:time verify_secret_set:9:bool"
        " name:10:str verify_secret_prev_set:11:bool verify_secret_prev_expires_at:12:time"
        " ingest_token_prefix:13:str ingest_token:14:str verify_config:15:WebhookVerifyConfig"
        " schema_version:16:i32"
    ),
    "WebhookVerifyConfig": (
        "signature_header:1:str entry_separator:2:str kv_delimiter:3:str signature_key:4:str"
        " timestamp_header:5:str timestamp_key:6:str signing_template:7:str encoding:8:str"
        " algorithm:9:str tolerance_seconds:10:i32 event_name_path:11:str dedup_id_path:12:str"
    ),
}

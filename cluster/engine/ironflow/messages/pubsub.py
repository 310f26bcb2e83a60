"""The messages for topics, subscriptions and consumer groups."""

METHODS = {
    "PubSubService/Emit": (
        "event:1:str data:2+7:payload idempotency_key:3:str metadata:4:object namespace:5:str"
        " version:6:i32",
        "run_ids:1:str* event_id:2:str",
    ),
    "PubSubService/Subscribe": ("pattern:1:str options:2:SubscribeOptions", "SubscriptionEvent"),
    "PubSubService/SubscribeBidirectional": (
        "join:1:JoinConsumerGroupRequest ack:2:SubscriptionAck",
        "joined:1:ConsumerGroupJoined event:2:SubscriptionEvent ack_result:3:AckResult"
        " heartbeat:4:StreamHeartbeat",
    ),
    "PubSubService/AckEvent": (
        "namespace:1:str group_name:2:str consumer_id:3:str event_id:4:str ack_type:5:AckType"
        " redeliver_delay_ms:6:i32",
        "",
    ),
    "PubSubService/CreateConsumerGroup": (
        "namespace:1:str name:2:str pattern:3:str filter_expr:4:str ack_mode:5:AckMode"
        " backpressure:6:BackpressureMode max_inflight:7:i32 max_redeliveries:8:i32"
        " redeliver_delay_ms:9:i32 metadata:10:object",
        "ConsumerGroup",
    ),
    "PubSubService/GetConsumerGroup": ("namespace:1:str name:2:str", "ConsumerGroup"),
    "PubSubService/ListConsumerGroups": (
        "namespace:1:str status:2:ConsumerGroupStatus limit:3:i32 cursor:4:str",
        "groups:1:ConsumerGroup* next_cursor:2:str total_count:3:i32",
    ),
    "PubSubService/UpdateConsumerGroup": (
        "group:1:ConsumerGroup update_mask:2:mask",
        "ConsumerGroup",
    ),
    "PubSubService/DeleteConsumerGroup": ("namespace:1:str name:2:str", ""),
    "PubSubService/JoinConsumerGroup": ("JoinConsumerGroupRequest", "SubscriptionEvent"),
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
}

MESSAGES = {
    "AckResult": "ack_id:1:u64 event_id:2:str code:3:AckResultCode message:4:str",
    "ConsumerGroup": (
        "id:1:str namespace:2:str name:3:str pattern:4:str filter_expr:5:str ack_mode:6:AckMode"
        " backpressure:7:BackpressureMode max_inflight:8:i32 max_redeliveries:9:i32"
        " redeliver_delay_ms:10:i32 metadata:11:object status:12:ConsumerGroupStatus"
        " member_count:13:i32 created_at:14:time updated_at:15:time"
    ),
    "ConsumerGroupJoined": (
        "subscription_id:1:str group_name:2:str pattern:3:str ack_mode:4:AckMode"
    ),
    "EventMetadata": "timestamp:1:time source:2:str namespace:3:str custom:4:object",
    "JoinConsumerGroupRequest": (
        "namespace:1:str group_name:2:str consumer_id:3:str client_id:4:str"
    ),
    "StreamHeartbeat": "",
    "SubscribeOptions": (
        "replay:1:i32 include_metadata:2:bool filter:3:str namespace:4:str consumer_group:5:str"
        " ack_mode:6:AckMode backpressure:7:BackpressureMode start_after_sequence:8:u64"
    ),
    "SubscriptionAck": "event_id:1:str ack_type:2:AckType redeliver_delay_ms:3:i32 ack_id:4:u64",
    "SubscriptionEvent": (
        "subscription_id:1:str event_id:2:str topic:3:str data:4+8:payload"
        " metadata:5:EventMetadata sequence:6:u64 delivery_attempt:7:i32"
    ),
    "TopicInfo": (
        "name:1:str message_count:2:i64 consumer_count:3:i32 first_message_at:4:time"
        " last_message_at:5:time"
    ),
}

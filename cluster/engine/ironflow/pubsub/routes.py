"""The routes of subscriptions and consumer groups."""

from cluster.engine.ironflow.calls import BidiStream, Route, ServerStream, UnaryRpc, WebSocketRoute
from cluster.engine.ironflow.pubsub import acks, groups, sockets, streams

ROUTES: tuple[Route, ...] = (
    ServerStream("PubSubService/Subscribe", streams.subscribe),
    ServerStream("PubSubService/JoinConsumerGroup", streams.join),
    BidiStream("PubSubService/SubscribeBidirectional", streams.converse),
    UnaryRpc("PubSubService/AckEvent", acks.ack_event),
    UnaryRpc("PubSubService/CreateConsumerGroup", groups.create_group),
    UnaryRpc("PubSubService/GetConsumerGroup", groups.get_group),
    UnaryRpc("PubSubService/ListConsumerGroups", groups.list_groups),
    UnaryRpc("PubSubService/UpdateConsumerGroup", groups.update_group),
    UnaryRpc("PubSubService/DeleteConsumerGroup", groups.delete_group),
    WebSocketRoute("/ws", sockets.serve),
)

"""The routes of subscriptions and consumer groups."""

from cluster.engine.ironflow.calls import Duplex, Route, Rpc, ServerStream, SocketRoute
from cluster.engine.ironflow.pubsub import acks, groups, sockets, streams

ROUTES: tuple[Route, ...] = (
    ServerStream("PubSubService/Subscribe", streams.subscribe),
    ServerStream("PubSubService/JoinConsumerGroup", streams.join),
    Duplex("PubSubService/SubscribeBidirectional", streams.converse),
    Rpc("PubSubService/AckEvent", acks.ack_event),
    Rpc("PubSubService/CreateConsumerGroup", groups.create_group),
    Rpc("PubSubService/GetConsumerGroup", groups.get_group),
    Rpc("PubSubService/ListConsumerGroups", groups.list_groups),
    Rpc("PubSubService/UpdateConsumerGroup", groups.update_group),
    Rpc("PubSubService/DeleteConsumerGroup", groups.delete_group),
    SocketRoute("/ws", sockets.serve),
)

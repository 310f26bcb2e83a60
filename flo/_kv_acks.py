"""The deliveries that one attempt of `kv.transact` acknowledges."""

from flo._kv_txn_routing import TxnRouting
from flo._rpc.caller import RpcCaller
from flo._util.delivered import Origin
from flo._validation.names import decode_key
from flo._worker.acks import Key, ack_condition, token_of
from flo.exceptions import ValidationError
from flo.queue_types import Message
from flo.stream_types import StreamRecord
from flo.wire.messages.run import Condition
from flo.wire.routing import stream_home

_WITHOUT_CONSUMER = slice(3)


class Acks(dict[Condition, tuple[Origin, Key]]):
    def add(self, routing: TxnRouting, namespace: bytes, item: Message | StreamRecord) -> None:
        origin: Origin | None = getattr(item, "_origin", None)
        if origin is None:
            raise ValidationError(
                f"txn.ack cannot acknowledge this {type(item).__name__}: pass the message or "
                "record itself, as a queue or consumer group delivered it, not its id or a copy"
            )
        if not origin:
            raise ValidationError("txn.ack would not commit ctx.outbox: use txn.outbox instead")
        space, name, *_ = origin
        key, home = (item.seq, name) if isinstance(item, Message) else (item.id, stream_home(name))
        if not token_of(key):
            raise ValidationError(
                f"the queue {decode_key(name)!r} deletes messages as it delivers them: configure "
                "it with Delivery.LEASE to use txn.ack"
            )
        if space != namespace:
            raise ValidationError(
                f"{decode_key(name)!r} is in namespace {space.decode()!r}, the transaction in "
                f"{namespace.decode()!r}: use one namespace for both"
            )
        routing.check(home, "queue" if isinstance(item, Message) else "stream")
        self[ack_condition(origin, key)] = origin, key

    def stop_renewing(self, caller: RpcCaller) -> None:
        for origin, key in self.values():
            caller.kept.release(origin[_WITHOUT_CONSUMER], [key])

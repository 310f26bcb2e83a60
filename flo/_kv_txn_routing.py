"""Whether keys belong to the partition of a transaction, and whether only by chance."""

from collections.abc import Callable

from flo._rpc.caller import RpcCaller
from flo._rpc.errors import ONE_PARTITION
from flo._util.user_warnings import warn
from flo._validation.names import decode_key
from flo.exceptions import CrossShardError
from flo.wire.routing import routing_part
from flo.wire.status import Ran, Reason

_SAME_TAG = "use the same {tag} in braces in the routing key and in all keys"


class TxnRouting:
    """Without a routing key, the first key takes its place."""

    def __init__(
        self, caller: Callable[[], RpcCaller], namespace: bytes, partition: int, routing_key: bytes
    ) -> None:
        self._caller = caller
        self._namespace = namespace
        self._part = routing_part(routing_key)
        self._has_warned = False
        self.partition = partition

    def locate(self, key: bytes) -> int:
        """Returns the key's partition. Warns if that is the transaction's by chance."""
        part = routing_part(key)
        if part == self._part:
            return self.partition
        caller = self._caller()
        partition = caller.partition_of(self._namespace, key)
        if partition == self.partition and caller.partition_count > 1 and not self._has_warned:
            self._part = self._part or part
            if part != self._part:
                self._has_warned = True
                # It names no key, since Python shows and remembers each distinct text.
                warn(
                    "the keys of this transaction share a partition only by chance, and others "
                    f"will raise CrossShardError: {_SAME_TAG}. {ONE_PARTITION}"
                )
        return partition

    def check(self, key: bytes, what: str = "key") -> None:
        if (partition := self.locate(key)) != self.partition:
            raise _cross_shard(
                f"the {what} {decode_key(key[:64])!r} is in partition {partition}, the transaction "
                f"in partition {self.partition}: {_SAME_TAG}, or write through txn.outbox"
            )

    def check_prefix(self, prefix: bytes) -> None:
        if routing_part(prefix + b"{a}") == routing_part(prefix + b"{b}"):
            self.check(prefix, "prefix")
        elif self._caller().partition_count > 1:
            raise _cross_shard(
                f"keys with the prefix {decode_key(prefix[:64])!r} can be in any partition: "
                f"{_SAME_TAG}, and include it in the prefix"
            )


def _cross_shard(text: str) -> CrossShardError:
    return CrossShardError(f"{text}. {ONE_PARTITION}", reason=Reason.WRONG_ROUTING_KEY, ran=Ran.NO)

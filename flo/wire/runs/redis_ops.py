"""The operations that carry Redis commands, which travel like those of `run_ops` (v1 frames).

The commands stay packed here: the partition that runs them checks them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from flo.wire.limits import (
    KEY_WITH_NAMESPACE_BYTES_MAX,
    NAMESPACE_BYTES_MAX,
    U16_MAX,
    U32_MAX,
    U64_MAX,
    WAIT_MS_MAX,
)
from flo.wire.messages import redis
from flo.wire.runs.run_ops import SLOT_READ, SLOT_WRITE, packed_row
from flo.wire.shapes import Answer, Blob, Int, ListShape, NamedTupleShape, PairShape

if TYPE_CHECKING:
    from flo.wire.codec.op import Op

_BYTES = Blob(0, U32_MAX)
_COMMON = (Blob(1, NAMESPACE_BYTES_MAX), Int(0, U16_MAX), Int(0, redis.FLAGS_MAX), _BYTES)

WATCHED: Final = ListShape(
    PairShape(Blob(0, KEY_WITH_NAMESPACE_BYTES_MAX), Int(0, U64_MAX)), redis.COMMANDS_MAX
)
READ: Final = NamedTupleShape(redis.RedisRead, *_COMMON)
WRITE: Final = NamedTupleShape(redis.RedisWrite, *_COMMON, WATCHED)
TAKE: Final = NamedTupleShape(redis.RedisBlockingPop, *_COMMON, Int(0, WAIT_MS_MAX))
AWAIT: Final = NamedTupleShape(redis.RedisBlockingRead, *_COMMON, Int(0, WAIT_MS_MAX))
REPLIES: Final = Answer(redis.RedisReplies, replies=ListShape(_BYTES, redis.COMMANDS_MAX))

ROWS: Final[tuple[Op, ...]] = (
    packed_row(redis.REDIS_READ, "redis.read", SLOT_READ, READ, REPLIES),
    packed_row(redis.REDIS_WRITE, "redis.write", SLOT_WRITE, WRITE, REPLIES),
    packed_row(redis.REDIS_TAKE, "redis.take", SLOT_WRITE, TAKE, REPLIES),
    packed_row(redis.REDIS_AWAIT, "redis.await", SLOT_READ, AWAIT, REPLIES),
)

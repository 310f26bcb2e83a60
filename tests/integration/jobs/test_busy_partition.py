"""A partition puts a transaction off when its log entry has had its share of work."""

from unittest.mock import AsyncMock, Mock

from flo.jobs._transports import Transaction, run_on_flo
from flo.wire.messages.redis import RedisReplies


async def test_a_transaction_that_was_put_off_is_sent_again():
    answers = [RedisReplies(()), RedisReplies(()), RedisReplies((b"+OK\r\n",))]
    gateway = Mock(write=AsyncMock(side_effect=answers))
    await run_on_flo(gateway, Transaction((), (), lambda: ([("SET", "k", "v")], None)))
    assert gateway.write.await_count == len(answers)

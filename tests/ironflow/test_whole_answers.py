"""A response leaves in one write, so that the death of an engine cannot cut off its body alone."""

import asyncio
from unittest.mock import Mock, call

import pytest

from cluster.engine.ironflow.http.connections import SingleWriteTransport


@pytest.mark.parametrize(
    ("then", "calls"),
    [
        (lambda answer: answer.write(b"body"), [call.write(b"head body")]),
        (lambda answer: answer.close(), [call.write(b"head "), call.close()]),
        (lambda answer: None, [call.write(b"head ")]),
    ],
)
async def test_a_head_waits_for_its_body_within_one_pass_of_the_loop(then, calls):
    transport = Mock(is_closing=lambda: False)
    answer = SingleWriteTransport(transport)
    answer.write(b"head ")
    then(answer)
    await asyncio.sleep(0)
    assert transport.mock_calls == calls

"""What the tests of buckets, config and topics share."""

import asyncio
import json
from base64 import b64decode
from contextlib import contextmanager

import pytest
from ironflow import IronflowError

from flo import FloClient
from tests.ironflow.conftest import TIMEOUT_S

BUCKETS = "/api/v1/kv/buckets"


def value_of(entry):
    return json.loads(b64decode(entry["value"]))


@contextmanager
def refused(status, text=None):
    with pytest.raises(IronflowError, match=text) as caught:
        yield
    assert caught.value.status_code == status


async def take(watch, count):
    return [await asyncio.wait_for(anext(watch), TIMEOUT_S) for _ in range(count)]


def with_flo(endpoint, env, work):
    """The result of `await work(client)`."""

    async def run():
        async with FloClient(endpoint, namespace=env) as flo:
            return await work(flo)

    return asyncio.run(run())


def exported(endpoint, env):
    async def export(flo):
        return [each async for each in flo.export(env)]

    return with_flo(endpoint, env, export)

"""Runs a scenario with redis-py, made in each of the usual ways. Arguments: scenario and port.

Prints what each client saw, as JSON. Before "outage" it prints a line, and waits for one.
"""

import asyncio
import inspect
import json
import sys
from contextlib import suppress

import redis
import redis.asyncio

HOST = "127.0.0.1"


async def call(method, *arguments, **options):
    """Calls a method of a blocking or an asynchronous client."""
    result = await asyncio.to_thread(method, *arguments, **options)
    return await result if inspect.isawaitable(result) else result


async def commands(client, name):
    text, count, scores = (f"{name}:{key}" for key in ("text", "count", "scores"))
    transaction = client.pipeline().incr(count).zadd(scores, {"a": 1.5})
    pipeline = client.pipeline(transaction=False)
    for _ in range(100):
        pipeline.incr(count)
    return {
        "protocol": int((await call(client.client_info))["resp"]),
        "set": [bool(await call(client.set, text, "grüß", nx=True, px=600_000)) for _ in range(2)],
        "get": await call(client.mget, text, f"{name}:none"),
        "transaction": await call(transaction.execute),
        "pipeline": await call(pipeline.execute),
        "score": await call(client.zscore, scores, "a"),
        "error": await outcome(call(client.incr, scores)),
    }


async def outage(client, name):
    first = await outcome(call(client.incr, f"{name}:first"))
    with suppress(redis.ConnectionError):  # The node closes the connection after that reply.
        await call(client.ping)
    return [first, await outcome(call(client.incr, f"{name}:second"))]


async def outcome(calling):
    try:
        return await calling
    except redis.BusyLoadingError as error:
        return f"LOADING {error}"
    except redis.ResponseError as error:
        return str(error)


async def main(scenario, port):
    clients = {}
    for kind, module in (("sync", redis), ("asyncio", redis.asyncio)):
        name = f"redis-py-{redis.VERSION[0]}-{kind}"
        clients[name] = module.Redis(host=HOST, port=port, db=1, decode_responses=True)
        clients[f"{name}-url"] = module.from_url(f"redis://{HOST}:{port}/1", decode_responses=True)
    if scenario is outage:
        for name, client in clients.items():
            await call(client.set, f"{name}:before", 1)
        await asyncio.to_thread(input, "connected\n")
    seen = await asyncio.gather(*(scenario(client, name) for name, client in clients.items()))
    print(json.dumps(dict(zip(clients, seen, strict=True))))


if __name__ == "__main__":
    asyncio.run(main({"commands": commands, "outage": outage}[sys.argv[1]], int(sys.argv[2])))

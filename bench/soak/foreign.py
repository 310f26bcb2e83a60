"""The activities of a soak over HTTP, Redis' protocol, Ironflow's API and its WebSocket."""

import asyncio
from typing import Any

from redis.asyncio import Redis

from bench.peers.resp import encode
from bench.soak.site import HOST, VALUE, Activity, Site, expect

_SERVICE = "/ironflow.v1.IronflowService/"
_SCRIPT = "redis.call('SET', KEYS[1], ARGV[1], 'EX', 30) return redis.call('INCR', KEYS[1])"
_HTTP = b" HTTP/1.1\r\nHost: localhost\r\n"


async def _ask(site: Site, method: str, url: str, body: object = None) -> dict[str, Any]:
    async with site.http.request(method, url, json=body) as response:
        return await response.json() if await response.read() else {}


async def prepare(site: Site) -> None:
    definition = {"id": "greet", "triggers": [{"event": "user.created"}]}
    await _ask(site, "POST", site.ironflow_url(0) + _SERVICE + "RegisterFunction", definition)


async def http(site: Site, number: int) -> None:
    url = f"http://{HOST}:{site.port(number)}/v1/kv/http:{number}"
    await _ask(site, "PUT", url + "?ttl=30s", number)
    async with site.http.get(url, headers={"Connection": "close"}) as response:
        expect(int(await response.read()), number)


async def metrics(site: Site, number: int) -> None:
    async with site.http.get(f"http://{HOST}:{site.port(number)}/metrics") as response:
        await response.read()


async def collections(site: Site, number: int) -> None:
    name = f"{{collection:{number}}}"
    async with site.redis[number % len(site.redis)].pipeline() as commands:
        commands.hset(name + "hash", "field", "value")
        commands.expire(name + "hash", 30)
        commands.sadd(name + "set", number)
        commands.rpush(name + "list", number)
        commands.zadd(name + "zset", {"member": number})
        commands.delete(name + "set", name + "list", name + "zset")
        await commands.execute()


async def script(site: Site, number: int) -> None:
    redis: Any = site.redis[number % len(site.redis)]
    expect(await redis.eval(_SCRIPT, 1, f"script:{number}", number), number + 1)


async def blocking_pop(site: Site, number: int) -> None:
    name = f"list:{number}"
    here: Any = site.redis[number % len(site.redis)]
    there: Any = site.redis[0]
    popped, _ = await asyncio.gather(here.blpop([name]), there.rpush(name, VALUE))
    expect(popped[1], VALUE)


async def publish(site: Site, number: int) -> None:
    """To a new connection."""
    channel = f"channel:{number}"
    async with Redis(host=HOST, port=site.port(number)) as redis, redis.pubsub() as listener:
        await listener.subscribe(channel)
        await listener.get_message(timeout=None)
        while not (message := await listener.get_message(timeout=0)):
            await site.redis[0].publish(channel, VALUE)
            await asyncio.sleep(0.2)
        expect(message["data"], VALUE)


async def vanish(site: Site, number: int) -> None:
    """A client is cut off in the middle of a request."""
    name = b"abandoned:%d" % number
    requests = (
        encode(b"BLPOP", name, b"0"),
        encode(b"SUBSCRIBE", name) + encode(b"PSUBSCRIBE", name + b"*"),
        encode(b"WATCH", name) + encode(b"MULTI") + encode(b"INCR", name),
        encode(b"XREAD", b"BLOCK", b"0", b"STREAMS", name, b"$"),
        b"GET /v1/kv/%b?wait=1m%b\r\n" % (name, _HTTP),
        b"POST /v1/queues/%b/dequeue?wait=1m%b\r\n" % (name, _HTTP),
        b"PUT /v1/kv/%b%bContent-Length: 9\r\n\r\nhalf" % (name, _HTTP),
    )
    _, writer = await asyncio.open_connection(HOST, site.port(number))
    try:
        writer.write(requests[number % len(requests)])
        await asyncio.sleep(0.5)
    finally:
        writer.transport.abort()


async def ironflow_worker(site: Site, number: int) -> None:
    """A new polling worker does one job, and says no goodbye."""
    url = site.ironflow_url(number)
    worker = f"{url}/api/v1/workers/worker-{number}"
    await _ask(site, "POST", worker + "/register", {"function_ids": ["greet"]})
    await _ask(site, "POST", url + _SERVICE + "Trigger", {"event": "user.created", "data": {}})
    while not (found := await _ask(site, "GET", worker + "/jobs?wait=5")):
        pass
    job = found["jobs"][0]
    report = {"lease_token": job["lease_token"], "status": "completed", "output": number}
    await _ask(site, "PUT", f"{worker}/jobs/{job['job_id']}", report)


async def websocket(site: Site, number: int) -> None:
    name = f"visit.{number}"
    async with site.http.ws_connect(site.ironflow_url(number) + "/ws") as socket:
        await socket.send_json({"type": "subscribe", "subscription": {"pattern": f"events:{name}"}})
        expect((await socket.receive_json())["results"][0]["status"], "ok")
        await site.client.emit(name, {"id": number})
        expect((await socket.receive_json())["data"], {"id": number})


RATES: dict[Activity, float] = {
    http: 1,
    metrics: 0.1,
    collections: 1,
    script: 1,
    blocking_pop: 0.5,
    publish: 0.5,
    vanish: 1,
    ironflow_worker: 0.2,
    websocket: 0.2,
}
"""Operations per second."""

"""The programs that get the events: `python -m bench.sourcing.consumers KIND ADDRESS NAMESPACE`.

Subscribers also take their number and that of the events. They print a line when each has had a
first event named `hello`, and another when each has had all.
"""

import asyncio
import json
import sys
from collections.abc import AsyncIterator, Callable
from urllib.parse import urlsplit

import uvloop
from ironflow import AsyncIronflowRPC
from ironflow.projection import ProjectionEvent, create_projection
from ironflow.rpc import v1
from ironflow.worker import Worker

from flo import App, Event, FloClient

NAME = "tally"
COUNTED, HELLO = "bench.counted", "bench.hello"
_PATTERN = "events:bench.*"

Counts = AsyncIterator[tuple[int, int]]
"""For each read, the greetings and the counted events that it has brought."""


async def _app(address: str, namespace: str, key: str | None) -> None:
    app = App(edition=2)

    @app.projection(on=COUNTED, initial=dict[str, int], key=key, name=NAME)
    def tally(state: dict[str, int], _event: Event) -> dict[str, int]:
        return {"count": state.get("count", 0) + 1}

    async with FloClient(address, namespace=namespace) as client:
        await client.new_worker(app).run()


async def _sdk(url: str, namespace: str, key: str | None) -> None:
    def tally(state: dict[str, int], _event: ProjectionEvent, _context: object) -> dict[str, int]:
        return {"count": state.get("count", 0) + 1}

    projection = create_projection(
        name=NAME,
        events=[COUNTED],
        handler=tally,
        initial_state=dict,
        partition_key=key and f"$.data.{key}",
    )
    await Worker(
        functions=[], projections=[projection], server_url=url, environment=namespace
    ).start()


async def _socket(url: str, namespace: str) -> Counts:
    """Counts the names in the bytes, so that the measure is the server and not a decoder."""
    place, body = urlsplit(url), json.dumps({"pattern": _PATTERN}).encode()
    reader, writer = await asyncio.open_connection(place.hostname, place.port, limit=1 << 20)
    head = (
        f"POST /ironflow.v1.PubSubService/Subscribe HTTP/1.1\r\nhost: {place.netloc}\r\n"
        f"x-ironflow-environment: {namespace}\r\ncontent-type: application/connect+json\r\n"
        f"content-length: {5 + len(body)}\r\n\r\n"
    )
    writer.write(head.encode() + b"\0" + len(body).to_bytes(4) + body)
    counted, rest = COUNTED.encode(), b""
    try:
        while data := await reader.read(1 << 20):
            data = rest + data
            yield data.count(HELLO.encode()), data.count(counted)
            rest = data[1 - len(counted) :]
    finally:
        writer.close()


async def _official(url: str, namespace: str) -> Counts:
    async with AsyncIronflowRPC(url, environment=namespace) as rpc:
        async for event in rpc.pubsub.subscribe(v1.SubscribeRequest(pattern=_PATTERN)):
            yield event.topic.endswith(HELLO), event.topic.endswith(COUNTED)


async def _subscribe(open_one: Callable[[], Counts], subscribers: int, events: int) -> None:
    greeted = set[int]()

    async def follow(number: int) -> None:
        left = events
        async for greetings, counted in open_one():
            if greetings and number not in greeted:
                greeted.add(number)
                if len(greeted) == subscribers:
                    print("ready", flush=True)
            if not (left := left - counted):
                return
        raise RuntimeError(f"a subscription ended with {left} events still missing")

    await asyncio.gather(*map(follow, range(subscribers)))
    print("done", flush=True)


def main(kind: str, address: str, namespace: str, *numbers: str) -> None:
    if numbers:
        open_one = _socket if kind == "socket" else _official
        uvloop.run(_subscribe(lambda: open_one(address, namespace), *map(int, numbers)))
    else:
        system, _, states = kind.partition("-")
        uvloop.run(
            (_app if system == "app" else _sdk)(address, namespace, "who" if states else None)
        )


if __name__ == "__main__":
    main(*sys.argv[1:])

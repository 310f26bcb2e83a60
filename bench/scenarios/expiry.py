"""How late a watcher hears of an expired key behind many others, on three nodes with 8 partitions.

The others expire together, just before it: once spread over all partitions, and once all in its
own. Meanwhile one caller puts another key of that partition, again and again.
"""

import asyncio
import time
from contextlib import aclosing
from pathlib import Path
from statistics import median

import click

from bench.harness.cluster_view import wait_until_settled
from bench.harness.measured_cluster import MeasuredCluster
from bench.scenarios.results import header, save
from flo import FloClient, PutOptions

_WRITERS = 256
_TRIAL_KEYS = 3000
_BEHIND_S = 0.2
"""The watched key expires so much later; the others are late by the delay of their puts."""
_WATCHED, _BYSTANDER = "{service}/address", "{service}/other"


async def _fill(client: FloClient, prefix: str, count: int, due: float) -> None:
    numbers = iter(range(count))

    async def write() -> None:
        for number in numbers:
            ttl_ms = round(1000 * (due - time.monotonic()))
            if ttl_ms < 1000:
                raise click.ClickException("the keys were not written in time: use an idle machine")
            await client.kv.put(f"{prefix}{number}", bytes(100), PutOptions(ttl_ms=ttl_ms))

    await asyncio.gather(*[write() for _ in range(_WRITERS)])


async def _put_from(client: FloClient, due: float, took_ms: list[float]) -> None:
    await asyncio.sleep(due - time.monotonic())
    while True:
        began = time.monotonic()
        await client.kv.put(_BYSTANDER, b"")
        took_ms.append(1000 * (time.monotonic() - began))


async def _measure(client: FloClient, prefix: str, count: int) -> tuple[float, str]:
    """By how many seconds the report was late, and all results in words."""
    began = time.monotonic()
    await _fill(client, f"{prefix}trial-", _TRIAL_KEYS, began + 3600)
    due = time.monotonic() + 2 + 3 * (time.monotonic() - began) * count / _TRIAL_KEYS
    await _fill(client, prefix, count, due)
    ttl_ms = round(1000 * (due + _BEHIND_S - time.monotonic()))
    await client.kv.put(_WATCHED, b"here", PutOptions(ttl_ms=ttl_ms))
    took_ms: list[float] = []
    putting = asyncio.create_task(_put_from(client, due, took_ms))
    async with aclosing(client.kv.watch(_WATCHED)) as changes:
        while (await anext(changes)).value is not None:
            pass
    late_s = time.monotonic() - due - _BEHIND_S
    putting.cancel()
    puts = f"median {median(took_ms):.0f} ms, at most {max(took_ms):.0f} ms" if took_ms else "none"
    return late_s, f"reported after {late_s:.2f} s; puts meanwhile: {puts}"


async def _run(cluster: MeasuredCluster, count: int) -> list[dict[str, object]]:
    await wait_until_settled(cluster)
    rows: list[dict[str, object]] = []
    async with FloClient(cluster.endpoints, timeout_ms=30_000) as client:
        for name, prefix in (("in all partitions", "cache-"), ("in its partition", "{service}-")):
            late_s, text = await _measure(client, prefix, count)
            click.echo(f"behind {count:,} keys {name}: {text}")
            rows.append({"keys": count, "where": name, "late_s": late_s})
    return rows


@click.command(help=__doc__)
@click.option("--keys", type=click.IntRange(1), default=50_000, show_default=True)
@click.option("--json", type=click.Path(dir_okay=False, path_type=Path), help="A results file.")
def main(keys: int, json: Path | None) -> None:
    with MeasuredCluster(3, 8) as cluster:
        rows = asyncio.run(_run(cluster, keys))
    if json is not None:
        save(json, header("expiry", {"keys": keys}), rows)


if __name__ == "__main__":
    main()

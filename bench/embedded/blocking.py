"""Blocking gets and puts of an opened directory, beside redis-py on a Redis that syncs each write.
The two take turns in short rounds. It needs `redis-server`."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from statistics import median

import click
import redis

from bench.embedded.load import KEYS, VALUE, one_caller
from bench.harness.servers import ServerProcesses
from bench.peers.redis import start_redis
from flo.sync import FloClient

_ROUND_S = 0.2
_Call = Callable[[str, bytes], object]


def _compare(name: str, ours: _Call, theirs: _Call, threads: int, rounds: int) -> None:
    with ThreadPoolExecutor(threads) as pool:

        def rate(call: _Call) -> float:
            return sum(pool.map(one_caller, [call] * threads, [_ROUND_S] * threads))

        pairs = [(rate(ours), rate(theirs)) for _ in range(rounds)]
    flo, other = map(median, zip(*pairs, strict=True))
    ratio = median(first / second for first, second in pairs)
    click.echo(f"{name:<4}{threads:8}{flo:10,.0f}{other:12,.0f}{ratio:8.2f}")


@click.command(help=__doc__, context_settings={"show_default": True})
@click.option("--rounds", type=click.IntRange(1), default=15, help="Rounds of each kind.")
def main(rounds: int) -> None:
    with (
        ServerProcesses("blocking") as servers,
        FloClient.open(servers.directory / "flo", linger_s=0) as client,
        redis.Redis("127.0.0.1", start_redis(servers, "redis")) as other,
    ):
        kv = client.kv
        kv.put_many(dict.fromkeys(KEYS, VALUE))
        other.mset(dict.fromkeys(KEYS, VALUE))
        click.echo("     threads     Flo/s  redis-py/s   ratio")
        for threads in (1, 8):
            gets: list[_Call] = [lambda key, _: kv.get(key), lambda key, _: other.get(key)]
            _compare("get", gets[0], gets[1], threads, rounds)
            _compare("put", kv.put, other.set, threads, rounds)


if __name__ == "__main__":
    main()

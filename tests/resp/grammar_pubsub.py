"""Random sequences of Pub/Sub commands."""

from itertools import count
from random import Random

from tests.resp.connection import words

CHANNELS = (b"a", b"b", b"ab", b"a.b", b"a*", b"", b"\x00\xff", b"c" * 200)
PATTERNS = (b"*", b"a*", b"a", b"?", b"*b", b"a\\*", b"[ab]", b"a[^.]*", b"", b"c" * 150 + b"*")
OTHERS = (
    *("PING", "PING x", "PING x y", "ECHO x", "GET k", "GET", "NOTHING", "SELECT 1", "EXEC"),
    *("RESET", "HELLO 2", "HELLO 3", "CLIENT GETNAME", "PUBSUB NUMPAT", "PUBSUB", "PUBLISH a"),
    *("PUBSUB CHANNELS a b", "PUBSUB shardChannels a b", "SUBSCRIBE", "INCR k"),
)
PUBLISHER = b"redis.call('publish', ARGV[1], ARGV[2]); return redis.call('incr', 'k')"


def random_steps(seed, clients=4):
    """Pipelines, each with the number of its client. Client 0 alone has transactions and scripts,
    and never subscribes: Redis 7.0 would put its own messages inside the reply."""
    rng, numbers = Random(seed), count()

    def publication():
        name = rng.choice((b"PUBLISH", b"publish", b"SPUBLISH"))
        return name, rng.choice(CHANNELS), b"m%d" % next(numbers)

    def question():
        shard = rng.choice((b"", b"SHARD"))
        if rng.random() < 0.5:
            return b"PUBSUB", shard + b"NUMSUB", *rng.choices(CHANNELS, k=rng.randrange(4))
        return b"PUBSUB", shard + b"CHANNELS", *rng.choices(PATTERNS, k=rng.randrange(2))

    def subscription():
        letter, verb = rng.choice((b"", b"P", b"S")), rng.choice((b"", b"UN"))
        names = rng.choices(PATTERNS if letter == b"P" else CHANNELS, k=rng.randrange(3))
        return letter + verb + b"SUBSCRIBE", *names

    def script():
        return b"EVAL", PUBLISHER, b"0", *publication()[1:]

    def some(*makers):
        return [rng.choice(makers)() for _ in range(rng.randint(1, 5))]

    for _ in range(120):
        client = rng.randrange(clients)
        if client:
            others = lambda: words(rng.choice(OTHERS))  # noqa: E731
            yield client, some(subscription, subscription, publication, question, others)
        elif rng.random() < 0.5:
            yield 0, some(publication, publication, script, question)
        else:
            before = rng.choice(([], [], ["WATCH k"], ["WATCH k", "INCR k"]))
            queued = some(publication, script, lambda: (b"INCR", b"k"), lambda: (b"PING",))
            end = rng.choice((["EXEC"], ["EXEC"], ["DISCARD"], ["GET", "EXEC"]))
            yield 0, [*map(words, [*before, "MULTI"]), *queued, *map(words, end)]

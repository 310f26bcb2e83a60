"""Writes every Redis type to a server, and reads it back for comparison."""


def stream_of(client, key):
    groups = {
        (group["name"], group["last-delivered-id"]): (
            [each["name"] for each in client.xinfo_consumers(key, group["name"])],
            [
                (each["message_id"], each["consumer"], each["times_delivered"])
                for each in client.xpending_range(key, group["name"], "-", "+", 10_000)
            ],
        )
        for group in client.xinfo_groups(key)
    }
    return client.xrange(key), client.xinfo_stream(key)["last-generated-id"], groups


def content(client):
    reads = {
        b"string": client.get,
        b"zset": lambda key: client.zrange(key, 0, -1, withscores=True),
        b"hash": client.hgetall,
        b"set": client.smembers,
        b"list": lambda key: client.lrange(key, 0, -1),
        b"stream": lambda key: stream_of(client, key),
    }
    return {key: reads[client.type(key)](key) for key in client.scan_iter(count=1000)}


def fill(client, prefix, count):
    """A hash, a set, a list with equal elements, and a stream with pending entries."""
    words = [b"\xff%d" % at for at in range(count)]
    client.hset(f"{prefix}hash", mapping=dict.fromkeys(words, b"\0"))
    client.sadd(f"{prefix}set", *words)
    client.rpush(f"{prefix}list", *(word[:2] for word in words))
    with client.pipeline(transaction=False) as pipeline:
        for at, word in enumerate(words):
            pipeline.xadd(f"{prefix}stream", {word: b"", "b": word}, f"{at // 3}-{at + 1}")
        pipeline.execute()
    client.xgroup_create(f"{prefix}stream", "workers", 0)
    client.xreadgroup("workers", "ada", {f"{prefix}stream": ">"}, count - 1)

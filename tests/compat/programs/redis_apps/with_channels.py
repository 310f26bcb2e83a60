"""Both layers of channels_redis. A sender at one node reaches a consumer at each of two."""

import asyncio

from channels_redis.core import RedisChannelLayer
from channels_redis.pubsub import RedisPubSubChannelLayer
from programs.redis_apps.common import (
    PATIENT,
    POLL_S,
    URLS,
    accepted,
    eventually,
    is_done,
    record,
    run,
    wait,
)


class Chat:
    def __init__(self, name, kind):
        self.name = name
        self.layers = [kind(hosts=[{"address": url, **PATIENT}], prefix=name) for url in URLS]
        self.channels, self.consumers, self.greeted = [], [], set()
        wait(self.join())

    async def join(self):
        for index, layer in enumerate(self.layers):
            self.channels.append(await layer.new_channel())
            await layer.group_add("room", self.channels[index])
            self.consumers.append(asyncio.create_task(self.consume(index)))
        # The layer does not wait until the server has confirmed a subscription.
        while len(self.greeted) < len(self.layers):
            await self.layers[0].group_send("room", {"type": "greeting"})
            await asyncio.sleep(POLL_S)

    async def consume(self, index):
        while True:
            try:
                message = await self.layers[index].receive(self.channels[index])
            except Exception as error:
                record(self.name, "error", f"{type(error).__name__}: {error}")
                await asyncio.sleep(POLL_S)
                continue
            if message["type"] == "greeting":
                self.greeted.add(index)
            else:
                run(f"{message['job']}:{index}")

    def __call__(self, job):
        sender = self.layers[0]
        due = [f"{job}:direct:1", f"{job}:0", f"{job}:1"]
        wait(sender.send(self.channels[1], {"type": "chat", "job": f"{job}:direct"}))
        accepted(due[0])
        wait(sender.group_send("room", {"type": "chat", "job": job}))
        accepted(*due[1:])
        eventually(lambda: all(map(is_done, due)))


ROUNDS = {
    "channels": Chat("channels", RedisChannelLayer),
    "channels-pubsub": Chat("channels-pubsub", RedisPubSubChannelLayer),
}

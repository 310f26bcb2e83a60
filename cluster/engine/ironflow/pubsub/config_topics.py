"""The topics `system.config.<name>.<updated|deleted>`, made from a watch of the documents."""

from cluster.engine.ironflow.calls import Call
from cluster.engine.ironflow.kv.configs import document_of
from cluster.engine.ironflow.kv.rows import CONFIG, PUT
from cluster.engine.ironflow.kv.store import BucketStore
from cluster.engine.ironflow.kv.watch import BucketWatcher
from cluster.engine.ironflow.pubsub.deliveries import ReadPage, RecordPage, system_record
from cluster.engine.ironflow.values import dump
from flo.functions._sourcing.subscribing import CONFIG_TOPICS, TopicFilter
from flo.wire.messages.stream import StreamId


async def following(call: Call, choice: TopicFilter) -> ReadPage:
    """As every watch, it begins with the present documents."""

    def fits(name: str) -> bool:
        return any(choice.fits(f"{CONFIG_TOPICS}{name}.{it}") for it in ("updated", "deleted"))

    fixed = choice.text.removeprefix(CONFIG_TOPICS).partition("*")[0]
    watcher = BucketWatcher(BucketStore(call, CONFIG), fixed.rpartition(".")[0], fits)
    await call.gateway.persist(watcher.begin)
    entries = watcher.entries()

    async def read() -> RecordPage:
        entry = await anext(entries)
        topic = f"{CONFIG_TOPICS}{entry.key}.{'updated' if entry.operation == PUT else 'deleted'}"
        place, data = StreamId(entry.time_ms, 0), dump(document_of(entry))
        return RecordPage((system_record(place, f"econfig{entry.revision}", topic, data),))

    return read

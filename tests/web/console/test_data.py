"""The pages of queues, streams, keys and runs: what they show, and what their actions do."""

import re
from datetime import datetime

import pytest
import redis.asyncio
from playwright.async_api import expect

from flo import (
    DequeueOptions,
    EnqueueOptions,
    FloClient,
    KVIncrOptions,
    NackOptions,
    PutOptions,
    RunFailedError,
    StreamAppendOptions,
    StreamGroupCreateOptions,
    StreamGroupReadOptions,
)
from tests.web.console.console import HOSTILE, ODD_NAME, ODD_NAME_SHOWN, Console
from tests.web.console.shop import Shop

pytestmark = pytest.mark.asyncio(loop_scope="module")

ORDER = {"id": 7, "items": 2}


async def bury(client: FloClient, queue: str, payloads: list[str]) -> None:
    await client.queue.enqueue_batch(queue, payloads)
    taken = (await client.queue.dequeue(queue, len(payloads))).messages
    await client.queue.nack(queue, [each.seq for each in taken], NackOptions(to_dlq=True))


async def test_a_queue_is_made_looked_into_and_purged(console: Console, client: FloClient) -> None:
    await console.open("queues")
    await console.shows("No queues yet")
    await console.button("Enqueue").click()
    await console.submit({"Queue": "mail", "Message": HOSTILE, "Priority": "3"})
    (message,) = (await client.queue.peek("mail")).messages
    assert (message.payload, message.priority) == (HOSTILE.encode(), 3)

    await client.queue.enqueue("mail", "leased")
    await client.queue.dequeue("mail", 1, DequeueOptions(visibility_ms="10m"))
    await console.link("mail").click()
    await expect(console.column("Messages", "Payload")).to_have_text([HOSTILE])
    await console.button("Enqueue").click()
    await console.submit({"Message": "later", "Delay": "1h"})
    for title in ("Ready", "Delayed", "Leased"):
        await expect(console.figure(title)).to_have_text("1")
    await expect(console.figure("Oldest")).to_have_text(re.compile(r"\d (s|min)"))

    await console.button("Purge").click()
    await console.confirm("mail")
    await console.tells("Deleted 3 messages")
    info = await client.queue.info("mail")
    assert (info.ready, info.delayed, info.leased) == (0, 0, 0)


async def test_queues_have_rates_a_filter_and_pages(console: Console, client: FloClient) -> None:
    for number in range(52):
        await client.queue.enqueue(f"q{number:02}", "x", EnqueueOptions(delay_ms="1h"))
    await console.open("queues")
    await expect(console.rows("Queues")).to_have_count(50)
    await console.button("Next").click()
    await expect(console.column("Queues", "Queue")).to_have_text(["q50", "q51"])
    await console.button("Previous").click()
    await expect(console.rows("Queues")).to_have_count(50)

    await console.filter("Name begins with", "q07")
    await expect(console.column("Queues", "Queue")).to_have_text(["q07"])
    await client.queue.enqueue_batch("q07", ["x"] * 100)
    await expect(console.column("Queues", "In")).to_have_text([re.compile(r"[1-9].*/s")])
    await expect(console.column("Queues", "Ready")).to_have_text(["100"])
    await client.queue.purge("q07")
    await expect(console.column("Queues", "Out")).to_have_text([re.compile(r"[1-9].*/s")])

    await console.page.reload()
    await expect(console.column("Queues", "Queue")).to_have_text(["q07"])


async def test_dead_letters_go_back_one_or_all(console: Console, client: FloClient) -> None:
    await bury(client, ODD_NAME, [f"letter {number}" for number in range(60)])
    await console.open("queues")
    await console.link(ODD_NAME_SHOWN).click()
    await console.link("Dead letters").click()
    await console.button("Next").click()
    await expect(console.rows("Dead letters")).to_have_count(10)
    await console.filter("Payload contains", "letter 57")
    await expect(console.rows("Dead letters")).to_have_count(1)
    await console.rows("Dead letters").get_by_role("button").click()
    await console.tells("Requeued 1 dead letter")
    back = (await client.queue.dequeue(ODD_NAME, 10, DequeueOptions(visibility_ms="1h"))).messages
    assert [each.payload for each in back] == [b"letter 57"]

    await console.button("Requeue all").click()
    await console.tells("Requeued 59 dead letters")
    assert (await client.queue.info(ODD_NAME)).ready == 59

    await client.queue.nack(ODD_NAME, [back[0].seq], NackOptions(to_dlq=True))
    await console.button("Delete all").click()
    await console.confirm(ODD_NAME_SHOWN)
    info = await client.queue.info(ODD_NAME)
    assert (info.ready, info.dead) == (59, 0)


async def test_a_stream_is_read_from_any_place(console: Console, client: FloClient) -> None:
    await console.open("streams")
    await console.shows("No streams yet")
    await console.button("Append").click()
    await console.submit({"Stream": "events", "Record": HOSTILE})
    await client.stream.append_batch("events", [f"record {number}" for number in range(1, 60)])
    records = (await client.stream.read("events")).records
    assert records[0].payload == HOSTILE.encode()

    await console.link("events").click()
    await expect(console.figure("Records")).to_have_text("60")
    payloads = console.column("Records", "Payload")
    await expect(payloads.first).to_have_text(HOSTILE)
    await console.button("Next").click()
    await expect(payloads).to_have_text([f"record {number}" for number in range(50, 60)])
    await expect(console.button("Next")).to_be_disabled()

    await console.filter("From id or time", str(records[58].id))
    await expect(payloads).to_have_text(["record 58", "record 59"])
    await console.filter("From id or time", "yesterday")
    await console.shows("Enter an id")
    await console.filter("From id or time", f"{datetime.now().year + 2}-01-01 12:00")
    await console.shows("No records here")
    await console.filter("From id or time", "2020-01-01")
    await console.filter("Payload contains", "RECORD 55")
    await expect(payloads).to_have_text(["record 55"])


async def test_a_stream_is_followed(console: Console, client: FloClient) -> None:
    await client.stream.append(ODD_NAME, "old")
    await console.open("streams", ODD_NAME)
    await console.link("Follow live").click()
    await console.shows("following")
    await client.stream.append(ODD_NAME, b"\x00\xff", StreamAppendOptions(headers={"by": HOSTILE}))
    await console.button("Append").click()
    await console.submit({"Record": "newest"})
    payloads = console.column("Records", "Payload")
    await expect(payloads).to_have_text(["newest", f"00 ffby: {HOSTILE}"])

    await client.stream.append_batch(ODD_NAME, [str(number) for number in range(300)])
    await expect(payloads).to_have_text([str(number) for number in range(299, 199, -1)])


async def test_a_group_shows_who_has_what(console: Console, client: FloClient) -> None:
    await client.stream.append_batch("events", list("abcdefg"))
    read = await client.stream.group_read(
        "events", "mail/er", HOSTILE, StreamGroupReadOptions(count=3)
    )
    ids = [each.id for each in read.records]
    await console.open("streams", "events")
    await expect(console.column("Groups", "Lag")).to_have_text(["4"])
    await console.link("mail/er").click()
    await expect(console.column("Pending", "With")).to_have_text([HOSTILE] * 3)

    async def holders() -> list[str]:
        return [each.consumer for each in await client.stream.group_pending("events", "mail/er")]

    await console.button(f"Claim {ids[1]}").click()
    await console.submit({"Consumer": "second"})
    assert await holders() == [HOSTILE, "second", HOSTILE]
    await console.button("Claim idle").click()
    await console.submit({"Consumer": "third", "Idle for at least": "1ms"})
    assert await holders() == ["third"] * 3

    await console.link("Members").click()
    await console.filter("Consumer contains", "third")
    await expect(console.column("Members", "Pending")).to_have_text(["3"])


async def test_dead_letters_of_a_group_go_back(console: Console, client: FloClient) -> None:
    await client.stream.append_batch("events", list("abc"))
    await client.stream.group_create("events", "g", StreamGroupCreateOptions(max_deliver=1))
    ids = [each.id for each in (await client.stream.group_read("events", "g", "c")).records]
    await client.stream.group_nack("events", "g", ids)
    await client.stream.group_read("events", "g", "c")
    await console.open("streams", "events", "groups", "g", tab="dead")
    await console.button(f"Requeue {ids[1]}").click()
    await expect(console.column("Dead letters", "Payload")).to_have_text(["a", "c"])
    await console.button("Requeue all").click()
    await console.shows("No dead letters")
    again = (await client.stream.group_read("events", "g", "c")).records
    assert sorted(each.payload for each in again) == [b"a", b"b", b"c"]


async def test_a_key_is_made_changed_compared_and_deleted(
    console: Console, client: FloClient
) -> None:
    first = '{"id":12345678901234567890,"2":[],"name":"Ada, \\"{\\""}'
    await console.open("keys")
    await console.shows("No keys yet")
    await console.button("New key").click()
    await console.submit({"Key": "user/7", "Value": first, "Time to live": "2h"})
    value = console.main.get_by_role("group", name="Value")
    laid_out = '{\n  "id": 12345678901234567890,\n  "2": [],\n  "name": "Ada, \\"{\\""\n}'
    assert await value.locator("pre").text_content() == laid_out
    await console.button("Text").click()
    await expect(value.locator("pre")).to_have_text(first)
    await console.button("Bytes").click()
    await expect(value).to_contain_text("000000  7b 22 69 64")
    await expect(console.figure("Time to live")).to_have_text(re.compile("2 h|1 h 5"))

    await console.button("Change").click()
    await console.submit({"Value": first.replace("Ada", "Grace")})
    assert b"Grace" in (await client.kv.get("user/7")).value
    assert await client.kv.ttl("user/7") > 3_600_000
    marked = console.main.locator("mark")
    await expect(marked).to_have_text([re.compile("Ada"), re.compile("Grace")])
    await console.main.get_by_role("combobox", name="Older version").select_option(index=0)
    await expect(marked).to_have_count(0)

    await console.button("Time to live").click()
    await console.submit({"Time to live": ""})
    assert await client.kv.ttl("user/7") is None

    await console.button("Delete").click()
    await console.confirm("user/7")
    await console.shows("No keys yet")
    assert await client.kv.get("user/7") is None


@pytest.mark.parametrize("action", ["Change", "Delete"])
async def test_a_newer_version_is_left_alone(
    console: Console, client: FloClient, action: str
) -> None:
    await client.kv.put("price", "10")
    await console.open("keys", "price")
    await console.button(action).click()
    stored = await client.kv.put("price", "11")
    await expect(console.page.locator(".figures")).to_contain_text(f"Version{stored.version}")
    await console.dialog.get_by_role("textbox").first.fill("price")
    await console.dialog.get_by_role("button").last.click()
    await expect(console.dialog.get_by_role("alert")).to_contain_text("Nothing was changed")
    assert (await client.kv.get("price")).value == b"11"
    console.excuse("412")


async def test_bytes_and_counters_stay_what_they_are(console: Console, client: FloClient) -> None:
    await client.kv.put(ODD_NAME, b"\xff\x00", PutOptions(ttl_ms="1h"))
    await client.kv.put(HOSTILE, "line\r\n")
    await client.kv.incr("visits", KVIncrOptions(delta=2**62 + 1))
    await console.open("keys")
    await expect(console.column("Keys", "Key")).to_have_text([HOSTILE, ODD_NAME_SHOWN, "visits"])
    await console.filter("Key begins with", "a/../b %")
    await expect(console.rows("Keys")).to_have_count(1)
    await console.link(ODD_NAME_SHOWN).click()
    await console.page.reload()
    await console.button("Change").click()
    await expect(console.dialog.get_by_label("Value")).to_have_value("ff 00")
    await console.fill({"Value": "f"})
    await console.dialog.get_by_role("button", name="Store").click()
    await expect(console.dialog.get_by_role("alert")).to_contain_text("two hexadecimal digits")
    await console.submit({"Value": "fe 01 80"})
    assert (await client.kv.get(ODD_NAME)).value == b"\xfe\x01\x80"

    await console.open("keys", HOSTILE)
    await expect(console.figure("Size")).to_have_text("6 B")
    await console.button("Change").click()
    await console.submit()
    assert (await client.kv.get(HOSTILE)).value == b"line\r\n"

    await console.open("keys", "visits")
    await console.button("Add").click()
    await console.submit({"Amount": "2"})
    await expect(console.figure("Counter")).to_have_text(str(2**62 + 3))
    assert (await client.kv.get("visits")).counter == 2**62 + 3


async def test_redis_keys_have_types(console: Console, address: str) -> None:
    async with redis.asyncio.from_url(f"redis://{address}/3", socket_timeout=60) as theirs:
        await theirs.set("page:[*]", HOSTILE, ex=7200)
        await theirs.set("page:other", "x")
        await theirs.zadd("scores", {f"player {number}": number for number in range(55)})
        await console.open("keys")
        await console.main.get_by_label("Place").select_option(label="Redis database 3 (3 keys)")
        await expect(console.column("Keys", "Type")).to_have_text(["string"] * 2 + ["sorted set"])
        await console.filter("Key begins with", "page:[*")
        await expect(console.rows("Keys")).to_have_count(1)
        await console.link("page:[*]").click()
        await console.shows(HOSTILE)
        await console.button("Change").click()
        await console.submit({"Value": "new"})
        assert await theirs.get("page:[*]") == b"new"
        assert await theirs.ttl("page:[*]") > 3600
        await console.button("Delete").click()
        await console.confirm("page:[*]")
        assert not await theirs.exists("page:[*]")

        await console.main.get_by_label("Type").select_option(label="Sorted sets")
        await expect(console.rows("Keys")).to_have_count(1)
        await console.link("scores").click()
        await console.button("Next").click()
        await expect(console.rows("Members")).to_have_count(5)
        await console.button("Add a member").click()
        await console.submit({"Member": "best", "Score": "99.5"})
        await console.filter("Lowest score", "54")
        await expect(console.column("Members", "Member")).to_have_text(["player 54", "best"])
        await console.button("Remove").first.click()
        await console.confirm("scores")
        last = await theirs.zrange("scores", -2, -1, withscores=True)
        assert list(map(tuple, last)) == [(b"player 53", 53), (b"best", 99.5)]
        await console.button("Time to live").click()
        await console.submit({"Time to live": "2h"})
        assert await theirs.ttl("scores") > 3600
        await console.button("Delete").click()
        await console.confirm("scores")

        await console.button("New key").click()
        await console.submit({"Key": "made", "Value": "here"})
        assert await theirs.keys() == [b"made", b"page:other"]


async def test_hashes_lists_sets_and_streams_of_redis(console: Console, address: str) -> None:
    async with redis.asyncio.from_url(f"redis://{address}/4", socket_timeout=60) as theirs:
        await theirs.hset("hash", mapping={HOSTILE: HOSTILE, b"\xff": "old"})
        await theirs.rpush("list", *range(50), HOSTILE)
        await theirs.sadd("set", HOSTILE)
        await theirs.xadd("stream", {HOSTILE: HOSTILE}, "1-1")
        await console.open("keys", database="4")
        sizes = ["2 fields", "51 elements", "1 member", "1 entry"]
        await expect(console.column("Keys", "Size")).to_have_text(sizes)

        await console.link("hash").click()
        await console.shows(HOSTILE)
        await console.rows("Fields").filter(has_text="old").get_by_text("Change").click()
        await console.submit({"Value": "new"})
        await console.button("Add a field").click()
        await console.submit({"Field": "more", "Value": "1"})
        assert await theirs.hmget("hash", [b"\xff", "more"]) == [b"new", b"1"]
        await console.filter("Field begins with", "mo")
        await expect(console.rows("Fields")).to_have_count(1)

        await console.open("keys", "list", database="4")
        await console.button("Next").click()
        await expect(console.column("Elements", "Value")).to_have_text([HOSTILE])
        await console.button("Remove").click()
        await console.confirm("list")
        await console.button("Add an element").click()
        await console.submit({"Value": "last"})
        assert await theirs.lrange("list", -2, -1) == [b"49", b"last"]

        await console.open("keys", "set", database="4")
        await expect(console.column("Members", "Member")).to_have_text([HOSTILE])
        await console.button("Remove").click()
        await console.confirm("set")
        await console.shows("There is no such key")

        await console.open("keys", "stream", database="4")
        await console.button("Add an entry").click()
        await console.submit({"Field": "a", "Value": "b"})
        await expect(console.column("Entries", "Fields")).to_have_text(["ab", HOSTILE * 2])


async def test_a_failed_run_shows_its_steps_and_runs_again(
    console: Console, client: FloClient
) -> None:
    await console.open("runs")
    await console.shows("No functions yet")
    async with Shop(refusal=HOSTILE).served(client) as shop:
        run = await client.start("checkout", ORDER)
        with pytest.raises(RunFailedError):
            await run.result()
        await console.main.get_by_label("State", exact=True).select_option(label="failed")
        await expect(console.column("Runs", "Function")).to_have_text(["checkout"])
        await console.link(run.id).click()
        await expect(console.main.get_by_role("alert").last).to_contain_text(HOSTILE)
        await expect(console.main.get_by_role("region", name="Input")).to_contain_text('"id": 7')
        steps = console.main.get_by_role("listitem")
        told = ["reserve_stock.*done", "price_order.*done", "sleep.*elapsed", "charge_card.*failed"]
        await expect(steps).to_have_text(list(map(re.compile, told)))
        await steps.first.click()
        await expect(steps.first.get_by_role("group", name="Result")).to_contain_text("Leeds")
        await steps.last.click()
        await expect(steps.last.get_by_role("group", name="Error")).to_contain_text("onerror")

        shop.refusal = None
        await console.button("Run again").click()
        await console.submit()
        assert (await run.result(), shop.reserved) == ("receipt-7", 1)
        await expect(console.main.get_by_role("region", name="Output")).to_contain_text("receipt-7")

        await steps.first.get_by_role("button", name="Repeat from here").click()
        await console.submit()
        assert (await run.result(), shop.reserved) == ("receipt-7", 2)


async def test_a_run_is_started_paused_sent_to_and_cancelled(
    console: Console, client: FloClient
) -> None:
    async with Shop().served(client):
        await console.open("runs", function="refund")
        await console.button("Start a run").click()
        await console.submit()
        (started,) = await client.runs.list("refund")
        run = client.runs.get(started.id)
        await console.button("Pause").click()
        await console.tells("Paused")
        assert (await run.details()).status.paused
        await console.button("Resume").click()
        await expect(console.figure("State")).to_have_text("waiting")
        await console.button("Send a message").click()
        await console.submit({"Value as JSON": "true"})
        assert await run.result() is True

        other = await client.start("refund")
        await console.open("runs", other.id)
        await console.button("Cancel").click()
        await console.fill({"Reason": "by mistake"})
        await console.confirm("refund")
        details = await other.details()
        assert (details.status.state, details.error) == ("cancelled", "by mistake")

        job = await client.start("greet", "Ada")
        await job.result()
        await console.open("runs", function="refund", id=job.id)
        await console.link(f"Open run {job.id}").click()
        await console.button("Run again").click()
        await console.submit()
        await job.result()
        assert (await job.details()).status.attempt == 2


async def test_what_is_missing_is_told_without_an_error(
    console: Console, client: FloClient
) -> None:
    for path, kind in [
        (["queues", "none"], "queue"),
        (["streams", "none"], "stream"),
        (["streams", "none", "groups", "none"], "group"),
        (["keys", "none"], "key"),
        (["runs", "none"], "run"),
    ]:
        await console.open(*path)
        await console.shows(f"There is no such {kind}")
    await client.kv.put("..", "x")
    await console.open("keys", "..")
    await console.shows("A browser cannot put the name")
    await console.open("nowhere")
    await console.shows("No such page")


async def test_usage_and_limits_are_shown(console: Console, client: FloClient) -> None:
    await client.queue.set_limits("mail", max_messages=5, max_bytes=1 << 20)
    await client.queue.enqueue("mail", bytes(512 << 10))
    await client.namespaces.set_limit(console.namespace, max_bytes=1024)
    await console.open("queues", "mail")
    await expect(console.figure("Size")).to_have_text("512 KiB of 1 MiB")
    await expect(console.figure("Limit")).to_have_text("1 of 5")
    await console.open()
    await expect(console.rows("Usage").filter(has_text="Full")).to_contain_text("512 KiB")

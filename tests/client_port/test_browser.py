"""What pages in a real Chromium can do with a node, and what they cannot."""

import asyncio
from contextlib import asynccontextmanager

from cluster import HttpConfig
from tests.client_port.kit import CLIENT, PATIENCE_S, one_node
from tests.support.browser import chromium

LOOPBACK_NAMES = "--host-resolver-rules=MAP *.example 127.0.0.1"
TRIES = """async (node) => {
  const url = `http://${node}/v1`;
  const tried = (work) => work.then((result) => result ?? "done", () => "refused");
  const loaded = (tag, src) => new Promise((resolve, reject) => {
    const element = document.createElement(tag);
    Object.assign(element, { onload: () => resolve(), onerror: reject, src });
    document.body.append(element);
  });
  const frame = Object.assign(document.createElement("iframe"), { name: "sink" });
  const form = Object.assign(document.createElement("form"), {
    method: "POST", action: `${url}/queues/mail/messages`, enctype: "text/plain", target: "sink",
  });
  document.body.append(frame, form);
  await new Promise((resolve) => { frame.onload = resolve; form.submit(); });
  await tried(fetch(`${url}/queues/mail/messages`, { method: "POST", mode: "no-cors", body: "1" }));
  const ok = (answer) => (answer.ok ? answer : Promise.reject());
  return {
    get: await tried(fetch(`${url}/kv/secret`).then(ok).then((answer) => answer.text())),
    put: await tried(fetch(`${url}/kv/written`, { method: "PUT", body: "1" })
      .then(ok).then(() => {})),
    script: await tried(loaded("script", `${url}/kv/secret`)),
    events: await tried(new Promise((resolve, reject) => {
      const source = new EventSource(`${url}/kv/secret`);
      source.onmessage = (event) => { source.close(); resolve(event.data); };
      source.onerror = () => { source.close(); reject(); };
    })),
    socket: await tried(connectFlo(`ws://${node}/ws`).then((flo) => flo.get("secret"))
      .then((answer) => answer.body.slice(8))),
  };
}"""
SECRET = "window.stolen = 1"


@asynccontextmanager
async def empty_site():
    """Serves an empty page on loopback; yields the port."""

    async def serve(reader, writer):
        try:
            if await reader.read(65536):
                writer.write(b"HTTP/1.0 200 OK\r\nContent-Type: text/html\r\n\r\n<body></body>")
        finally:
            writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        yield server.sockets[0].getsockname()[1]


async def test_only_listed_origins_reach_a_node(tmp_path):
    refused = dict.fromkeys(("get", "put", "script", "events", "socket"), "refused")
    async with (
        empty_site() as port,
        one_node(tmp_path, http=HttpConfig(origins=[f"http://shop.example:{port}"])) as node,
        chromium(LOOPBACK_NAMES) as browser,
    ):
        client, page = node.client(), await browser.new_page()
        page.set_default_timeout(PATIENCE_S * 1000)
        await page.add_init_script(path=CLIENT)
        await client.kv.put("secret", SECRET)
        for foreign in (f"other.example:{port}", f"127.0.0.1:{port}"):
            await page.goto(f"http://{foreign}/")
            assert await page.evaluate(TRIES, node.endpoint) == refused

        # A foreign name that has come to point at the node: the page is of the same origin.
        rebound = f"rebound.example:{node.config.listen.port}"
        await page.route("**/page", lambda route: route.fulfill(content_type="text/html", body=""))
        await page.goto(f"http://{rebound}/page")
        assert await page.evaluate(TRIES, rebound) == refused
        assert await client.kv.get("written") is None
        assert not (await client.queue.list()).queues

        await page.goto(f"http://shop.example:{port}/")
        served = dict.fromkeys(("get", "events", "socket"), SECRET)
        assert await page.evaluate(TRIES, node.endpoint) == refused | served | {"put": "done"}
        assert (await client.queue.info("mail")).ready == 2

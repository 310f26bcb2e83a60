"""A load balancer for the SDK, which knows only one URL. It writes jobs and acknowledged reports
to the ledger, so the SDK needs no probe."""

import asyncio
import gzip
import json
import re
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import closing, suppress

from cluster.util.listening import stop_listening
from tests.chaos.ironflow_ledger import Ledger
from tests.histories.ironflow import Line

_END = b"\r\n\r\n"
_LENGTH = re.compile(rb"\r\ncontent-length: *(\d+)", re.IGNORECASE)
_OF_WORKER = re.compile(rb"(GET|PUT|POST) /api/v1/workers/([^/]+)/(jobs|heartbeat)(/[^/ ]+ )?")


class Front:
    """Passes each request to the first of `ports()` that listens. Used with `async with`."""

    def __init__(self, ports: Callable[[], Iterable[int]], ledger: Ledger) -> None:
        self._ports, self._ledger = ports, ledger
        self._serving: set[asyncio.Task[None]] = set()
        self._errors: list[BaseException] = []
        self.heartbeats: Counter[str] = Counter()
        self.statuses: Counter[int] = Counter()

    async def __aenter__(self) -> "Front":
        self._server = await asyncio.start_server(self._accepted, "127.0.0.1", 0)
        self.url = f"http://127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *_: object) -> None:
        await stop_listening(self._server)
        for task in self._serving:
            task.cancel()
        await asyncio.gather(*self._serving, return_exceptions=True)
        if self._errors:
            raise self._errors[0]

    def _accepted(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        def ended(task: asyncio.Task[None]) -> None:
            writer.close()
            self._serving.discard(task)
            if not task.cancelled() and (error := task.exception()):
                self._errors.append(error)

        task = asyncio.create_task(self._serve(reader, writer))
        self._serving.add(task)
        task.add_done_callback(ended)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError, asyncio.IncompleteReadError):
            head, body = await _message(reader)
            for port in self._ports():
                with suppress(ConnectionRefusedError):
                    answers, node = await asyncio.open_connection("127.0.0.1", port)
                    break
            else:
                return
            with closing(node):
                node.write(head[:-2] + b"connection: close" + _END + body)
                # The node has to learn that a worker has died during its poll.
                leaving = asyncio.create_task(_close_after(reader, node))
                try:
                    answer_head, answer = await _message(answers)
                finally:
                    leaving.cancel()
            self._note(head, body, answer_head, answer)
            writer.write(answer_head + answer)

    def _note(self, head: bytes, body: bytes, answer_head: bytes, answer: bytes) -> None:
        status, call = int(answer_head.split()[1]), _OF_WORKER.match(head)
        self.statuses[status] += 1
        if status != 200 or call is None:
            return
        if call[3] == b"heartbeat":
            self.heartbeats[call[2].decode()] += 1
        elif call[1] == b"GET":
            is_packed = b"content-encoding: gzip" in answer_head.lower()
            for job in json.loads(gzip.decompress(answer) if is_packed else answer)["jobs"]:
                self._write("job", job["completed_steps"], "step_id", job["run_id"], job)
        elif call[4] and (report := json.loads(body))["steps"]:
            run = report["steps"][0]["id"].partition(":")[0]
            self._write("stored", report["steps"], "id", run, report)

    def _write(self, kind: str, steps: list[dict], id_field: str, run: str, fence: dict) -> None:
        outputs = {
            each[id_field].partition(":")[2]: each.get("output")
            for each in steps
            if each["status"] == "completed"
        }
        self._ledger.write(Line(kind, run, value=outputs, execution=fence["execution_seq"]))


async def _message(reader: asyncio.StreamReader) -> tuple[bytes, bytes]:
    head = await reader.readuntil(_END)
    assert b"transfer-encoding" not in head.lower(), head
    length = _LENGTH.search(head)
    return head, await reader.readexactly(int(length[1]) if length else 0)


async def _close_after(reader: asyncio.StreamReader, node: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        await reader.read(1)
    node.close()

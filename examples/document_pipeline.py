"""A document whose 1,000 pages are each a run of their own: with `ctx.map` in a function, and with
`for_each` in the workflow of document_pipeline.yaml. More workers would share the pages.

Prints:

    the function: 1000 pages, 5500 words, the longest is page 10
    the workflow: 1000 pages, 5500 words, the longest is page 10
"""

import asyncio
import json
import sys
from dataclasses import asdict, dataclass
from pathlib import Path

from flo import App, Context, FloClient

DEFINITION = Path(__file__).with_suffix(".yaml").read_text()

app = App("documents", edition=2)


@dataclass
class Document:
    name: str
    pages: int


@dataclass
class Page:
    """Says where the text is. The cluster keeps each input and result, so they should be small."""

    document: str
    number: int


def text_of(page: Page) -> str:
    return "word " * (page.number % 10 or 10)


@app.function
async def split(document: Document) -> list[Page]:
    return [Page(document.name, number) for number in range(1, document.pages + 1)]


@app.function
async def count_words(page: Page) -> int:
    return len(text_of(page).split())


@app.function
async def summarize(counts: list[int]) -> str:
    longest = counts.index(max(counts)) + 1  # The results are in the order of the pages.
    return f"{len(counts)} pages, {sum(counts)} words, the longest is page {longest}"


@app.function
async def index_document(ctx: Context, document: Document) -> str:
    pages = await ctx.call(split, document)
    counts = await ctx.map(count_words, pages, limit=100)
    return await ctx.call(summarize, counts)


async def index_twice(client: FloClient, document: Document) -> None:
    print("the function:", await client.call(index_document, document))

    await client.workflow.create("index-document", DEFINITION)
    run_id = await client.workflow.start("index-document", asdict(document))
    run = await client.workflow.wait(run_id, timeout_ms="5m")
    print("the workflow:", json.loads(run["output"]))


async def main(endpoints: str = "localhost:9000,localhost:9001,localhost:9002") -> None:
    async with FloClient(endpoints, namespace="example-document-pipeline") as client:
        async with client.new_worker(app, concurrency=100) as worker:
            await worker.announce()  # A step fails if the cluster does not know its action.
            working = asyncio.create_task(worker.start())
            await index_twice(client, Document("handbook.pdf", 1000))
        await working


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))

"""Counts the votes that the page emits: `flo worker examples.live_poll.app:app`."""

from flo import App, Event

app = App(edition=2)


@app.projection(on="vote.cast", initial=dict)
def votes(counts: dict[str, int], event: Event) -> dict[str, int]:
    choice = event.data["choice"]
    return {**counts, choice: counts.get(choice, 0) + 1}

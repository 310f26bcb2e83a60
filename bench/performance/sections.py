"""The blocks of the performance page. Each function yields paragraphs and tables of Markdown."""

import re
import textwrap
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from statistics import median
from typing import NamedTuple

from bench.performance.parts import Row
from bench.scenarios.results import MachineInfo
from bench.scenarios.transactions import ACCOUNTS, WORKLOADS

_WIDTH = 140
_HEADLINE_OUTSTANDING = 64
_PEERS = {"etcd": "etcd", "rabbitmq": "RabbitMQ", "nats": "NATS", "redis-wait": "Redis"}
_SETUPS = {
    "put": "with three members",
    "queues": "with three nodes and a quorum queue",
    "streams": "with three nodes and `sync_interval: always`",
    "redis": "with one replica, `appendfsync always`, and `WAIT 1` after each write",
}
_PER_CALLER = (
    *("callers-put", "callers-ycsb", "callers-get", "callers-queues", "callers-streams"),
    *("redis", "callers-interpreted"),
)
_PIPELINED = ("put", "many-keys", "ycsb", "get", "queues", "appends", "streams", "interpreted")
_LABELS = {
    "ycsb-a": "YCSB A",
    "ycsb-b": "YCSB B",
    "ycsb-f": "YCSB F",
    "prefetch": "consume",
    "publish": "append",
    "pull": "group read and acknowledge",
    "group": "group read and acknowledge",
    "set": "`SET`",
    "job": "jobs",
    "call": "jobs whose caller awaits the result",
    "local": "stored steps",
    "start": "started and completed runs",
}


class Figures(NamedTuple):
    """The results of one measurement, by the names of its parts."""

    commit: str
    machine: MachineInfo
    rows: Mapping[str, Sequence[Row]]
    settings: Mapping[str, Row]
    without: Sequence[str] = ()

    def of(self, part: str) -> Sequence[Row]:
        """Empty if the part was left out."""
        return self.rows.get(part, ())

    def pairs(self, part: str) -> list[tuple[Row, Row]]:
        """Each row of Flo, with the row of the other system that follows it."""
        rows = self.of(part)
        return list(zip(rows[::2], rows[1::2], strict=True))


def headline(figures: Figures) -> Iterator[str]:
    def pair_of(part: str) -> tuple[Row, Row]:
        pairs = figures.pairs(f"callers-{part}")
        return next(pair for pair in pairs if pair[0]["outstanding"] == _HEADLINE_OUTSTANDING)

    def served(part: str) -> tuple[str, str]:
        ours, theirs = pair_of(part)
        # Rounded from the figure in the page's table.
        return f"{ours['ops_s']:,.0f}", f"{float(_ratio(theirs)):.1f}"

    def p99(part: str) -> str:
        ours, theirs = pair_of(part)
        return f"{ours['p99_ms']:.1f} ms for {part}s ({_ratio(theirs, 'p99_ms')} times etcd's)"

    puts, gets, interpreted = map(served, ("put", "get", "interpreted"))
    yield _text(
        f"Compiled nodes served {puts[0]} puts or {gets[0]} gets per second, {puts[1]} and "
        f"{gets[1]} times as many as etcd. Their p99 latency was {p99('put')} and {p99('get')}. "
        f"Interpreted nodes served {interpreted[0]} puts per second. Three "
        f"nodes and the load shared {figures.machine['cores']} cores, with "
        f"{_HEADLINE_OUTSTANDING} callers on a connection each."
    )


def _origin(figures: Figures) -> Iterator[str]:
    machine = figures.machine
    without = f" It ran without {', '.join(figures.without)}." if figures.without else ""
    yield _text(
        f"`make performance` measured all figures on commit `{figures.commit}`, on one machine "
        f"with {machine['cores']} cores ({machine['cpu']}) and Python {machine['python']}. "
        f"Functions have [edition 2](../functions/jobs.md#editions).{without}"
    )


def _compared(figures: Figures, title: str, parts: Sequence[str]) -> Iterator[str]:
    lines: list[Sequence[str]] = []
    for part in parts:
        for ours, theirs in figures.pairs(part):
            operation: str = ours["operation"]
            name = _LABELS.get(operation, operation)
            if part == "many-keys":
                name += f" among {figures.settings[part]['keys']:,} keys"
            elif part.endswith("interpreted"):
                name += ", interpreted"
            first = (f"{name} / {_PEERS[theirs['system']]}", str(ours["outstanding"]))
            latency = (f"{ours['p99_ms']:.1f}", _ratio(theirs, "p99_ms"))
            lines.append((*first, f"{ours['ops_s']:,.0f}", _spread(ours, theirs), *latency))
    titles = ("in flight", "Flo, per second", "throughput ratio (range)", "Flo's p99, ms")
    yield from _table((f"Flo / peer, {title}", *titles, "p99 ratio"), lines)


def _peers(figures: Figures) -> Iterator[str]:
    keys = figures.settings["callers-put"]["keys"]
    yield f"Consumers take single items. Flo and etcd have {keys:,} keys with full histories."
    yield from _compared(figures, "a connection per caller", _PER_CALLER)
    yield "Pipelined callers share a few connections, and histories start empty."
    yield from _compared(figures, "pipelined", _PIPELINED)
    equal = [theirs for _, theirs in figures.pairs("equal")]
    single = [each for row in equal for each in (row["paired"]["ops_s"] or {"reps": [0]})["reps"]]
    yield _text(
        f"Against an equal Flo cluster, the method gave throughput ratios of "
        f"{_listed(map(_ratio, equal))} for puts, and single repetitions ranged from "
        f"{min(single):.2f} to {max(single):.2f}."
    )
    yield "\n".join(_text(f"- {each}", "  ") for each in _notes(figures))


def _notes(figures: Figures) -> Iterator[str]:
    setups = [
        f"{_PEERS[theirs['system']]} {theirs['version']} {setup}"
        for part, setup in _SETUPS.items()
        for _, theirs in figures.pairs(part)[:1]
    ]
    yield f"**The peers** are {'; '.join(setups)}. All have TLS between their nodes, as Flo has."
    singles = [
        f"{ours['ops_s']:,.0f} {items} per second, {_ratio(theirs)} times "
        f"{_PEERS[theirs['system']]}"
        for part, items in (("single-messages", "messages"), ("single-records", "records"))
        for ours, theirs in figures.pairs(part)
    ]
    if singles:
        yield (
            f"**Single items, pipelined.** With {_HEADLINE_OUTSTANDING} consumers that take one at "
            f"a time in both systems, Flo served {', and '.join(singles)}."
        )
    for _, theirs in figures.pairs("redis")[:1]:
        yield (
            f"**A `SET` takes {_ratio(theirs, 'server_cpu')} times the CPU time of Redis.** Three "
            "nodes process each write, and Redis does not replicate by consensus."
        )


def _transactions(figures: Figures) -> Iterator[str]:
    lines: list[Sequence[str]] = []
    for ours, theirs in figures.pairs("transactions"):
        is_hot, clients = WORKLOADS[ours["operation"]]
        name = "one hot key" if is_hot else f"transfers among {ACCOUNTS:,} accounts"
        shares = "; ".join(
            "{commits_least} to {commits_most}".format_map(r) for r in (ours, theirs)
        )
        lines.append((name, str(clients), f"{ours['ops_s']:,.0f}", _spread(ours, theirs), shares))
    callers = figures.of("transactions")[0]["outstanding"]
    yield f"In each system {callers} callers use `kv.transact` or the requests of etcd's STM."
    titles = ("Flo, commits per second", "ratio (range)", "commits of a caller: Flo; etcd")
    yield from _table(("Flo / etcd", "clients", *titles), lines)
    yield from _watches(*figures.of("watches"))
    spread, together = figures.of("expiry")
    yield _text(
        f"A watcher heard of an expiry {spread['late_s']:.2f} s late behind {spread['keys']:,} "
        f"others, and {together['late_s']:.2f} s late if all were in its partition."
    )


def _watches(ours: Row, theirs: Row) -> Iterator[str]:
    def both(template: str) -> tuple[str, str]:
        return template.format_map(ours), template.format_map(theirs)

    added = [
        f"{median(rounds):+.0f} % ({min(rounds):+.0f} to {max(rounds):+.0f})"
        for rounds in (ours["added_cpu_percents"], theirs["added_cpu_percents"])
    ]
    yield from _table(
        (f"{ours['watches']:,} prefix watches of one client", "Flo", "etcd"),
        [
            ("time to open them", *both("{open_s:.1f} s")),
            ("delay of a change, median / p99", *both("{p50_ms:.1f} / {p99_ms:.1f} ms")),
            ("memory of the three servers together", *both("{servers_mib:+.0f} MiB")),
            ("memory of the Python client", f"{ours['client_mib']:+.0f} MiB", ""),
            ("CPU time of unrelated puts: median round (range)", *added),
        ],
    )


def _functions(figures: Figures) -> Iterator[str]:
    for _, theirs in figures.pairs("jobs")[:1]:
        yield _text(
            f"Three nodes beside Celery {_version(theirs, 'celery')} on one Redis "
            f"{_version(theirs, 'Redis')}, which syncs each write and has no replica:"
        )
        yield from _contest(figures.pairs("jobs"), "Celery")
    for _, theirs in figures.pairs("steps")[:1]:
        restate = _version(theirs, "Restate")
        yield f"One node beside one Restate {restate} node, each with one Python worker:"
        yield from _contest(figures.pairs("steps"), "Restate")
    yield from _long_runs(figures)


def _contest(pairs: Sequence[tuple[Row, Row]], peer: str) -> Iterator[str]:
    lines = [
        (
            _LABELS[ours["workload"]],
            str(ours["outstanding"]),
            f"{ours['ops_s']:,.0f} / {theirs['ops_s']:,.0f}",
        )
        for ours, theirs in pairs
    ]
    yield from _table((f"Flo / {peer}", "in flight", "per second"), lines)


def _long_runs(figures: Figures) -> Iterator[str]:
    text = "In these long runs, the agent sets `cached_runs`, and the maps have one node."
    for row in figures.of("agent-temporal")[:1]:
        text += (
            f" Temporal is its development server with Python SDK {_version(row, 'temporalio')}, "
            "and its bytes are those of the workflow's history, not of its database's log."
        )
    yield _text(text)
    lines: list[Sequence[str]] = []
    for ours in figures.of("agent"):
        rows = [
            ours,
            *(row for row in figures.of("agent-temporal") if row["turns"] == ours["turns"]),
        ]
        lines.append(
            (
                f"agent of {ours['turns']:,} turns" + (", Flo / Temporal" if rows[1:] else ""),
                _each(rows, "{cpu_ms:.2f}") + " ms",
                _each(rows, "{log_bytes:,}"),
                _each(rows, "{grown_mib:+.1f}") + " MiB",
            )
        )
    lines += [
        (
            f"map of {row['children']:,} children",
            f"{row['worker_us'] / 1000:.2f} ms",
            f"{row['log_bytes']:,}",
            f"{row['worker_mib']} MiB",
        )
        for row in figures.of("maps")
    ]
    yield from _table(("", "worker CPU for each", "log bytes for each", "worker memory"), lines)


def _throttles(figures: Figures) -> Iterator[str]:
    rates = [row for row in figures.of("throttles") if "percent" in row]
    costs = [row for row in figures.of("throttles") if "node_us" in row]
    medians = [row["p50_ms"] for row in figures.of("tags")]
    slowest = max(row["max_ms"] for row in figures.of("tags"))
    limits = " / ".join(f"{each:,}" for each in figures.settings["throttles"]["rates"])
    lines = [
        (
            f"share of its rate that a throttle of {limits} a second reaches",
            _each(rates, "{percent:.1f}") + " %",
        ),
        (
            f"CPU time of all nodes for a run behind {_each(costs, '{name}')} others, over "
            f"{_each(costs, '{keys:,}')} keys",
            " / ".join(f"{row['node_us'] / 1000:.2f}" for row in costs) + " ms",
        ),
        (
            f"a search by tags among {figures.settings['tags']['count']:,} runs: medians / slowest "
            "call",
            f"{min(medians):.0f} to {max(medians):.0f} / {slowest:.0f} ms",
        ),
    ]
    yield from _table(("", "result"), lines)


def _client(figures: Figures) -> Iterator[str]:
    rows = [row for row in figures.of("client") if row["clients"] == 1]
    if not rows:
        yield "This was not measured."
        return
    cases = list(dict.fromkeys((row["operation"], row["concurrency"]) for row in rows))
    names = {
        "flo": "`FloClient`",
        "flo.sync": "`flo.sync`, with threads",
        "redis": "redis-py against a Redis that does not sync",
    }
    costs = {
        (re.split(r"[ =]", row["client"])[0], row["operation"], row["concurrency"]): row
        for row in rows
    }
    lines = [
        (name, *(f"{costs[client, *case]['cpu_us_per_op']:.0f}" for case in cases))
        for client, name in names.items()
    ]
    titles = [f"{operation}, {tasks} in flight" for operation, tasks in cases]
    yield from _table(("CPU time of a call, µs", *titles), lines)


def _failover(figures: Figures) -> Iterator[str]:
    kill, freeze = (max(row["gap_s"] for row in figures.of(part)) for part in ("kill", "freeze"))
    yield _text(
        f"In {len(figures.of('kill'))} trials each on loopback, writes stalled for at most "
        f"{kill:.2f} s after a kill, and {freeze:.2f} s after a freeze."
    )


SECTIONS: dict[str, Callable[[Figures], Iterator[str]]] = {
    "origin": _origin,
    "peers": _peers,
    "transactions": _transactions,
    "functions": _functions,
    "throttles": _throttles,
    "client": _client,
    "failover": _failover,
}
"""By the names of their marks."""

_DISTURBED, _REFUSED = "†", "‡"
_FOOTNOTES = {
    _DISTURBED: "Other processes or the hypervisor took CPU time in some rounds.",
    _REFUSED: "A system refused some operations, which do not count.",
}


def _ratio(theirs: Row, figure: str = "ops_s") -> str:
    ratio = theirs["paired"][figure]
    return f"{ratio['median']:.2f}" if ratio else "-"


def _spread(ours: Row, theirs: Row) -> str:
    ratio = theirs["paired"]["ops_s"]
    text = "{median:.2f} ({lowest:.2f} to {highest:.2f})".format_map(ratio) if ratio else "-"
    if theirs["paired"]["disturbed"]:
        text += f" {_DISTURBED}"
    return f"{text} {_REFUSED}" if ours["errors"] or theirs["errors"] else text


def _version(row: Row, name: str) -> str:
    found = re.search(rf"{name}\D*(\d[\d.]*)", row["about"])
    assert found, f"the row does not name {name}"
    return found[1]


def _each(rows: Iterable[Row], template: str) -> str:
    return " / ".join(map(template.format_map, rows))


def _listed(words: Iterable[str]) -> str:
    *others, last = words
    return f"{', '.join(others)} and {last}" if others else last


def _text(words: str, indent: str = "") -> str:
    return textwrap.fill(words, _WIDTH, subsequent_indent=indent, break_on_hyphens=False)


def _table(titles: Sequence[str], lines: Sequence[Sequence[str]]) -> Iterator[str]:
    """The table, then its footnotes. A line does not repeat the name of the line above."""

    def line(cells: Iterable[str]) -> str:
        return "|" + "".join(f" {cell} |" if cell else " |" for cell in cells)

    texts, above = [line(titles), "|---|" + "--:|" * (len(titles) - 1)], ""
    for name, *cells in lines:
        texts.append(line(["" if name == above else name, *cells]))
        above = name
    yield (table := "\n".join(texts))
    yield from (f"{sign} {text}" for sign, text in _FOOTNOTES.items() if sign in table)

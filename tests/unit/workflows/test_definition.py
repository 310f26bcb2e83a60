"""What `check` takes, and what it says about the rest."""

import json
import random
from pathlib import Path

import pytest
import yaml
from click.testing import CliRunner

from cluster.engine.workflows import document
from cluster.engine.workflows.definition import check, parse
from flo.cli import main
from flo.wire.messages.workflow_terms import SOURCE_BYTES_MAX
from tests.unit.workflows.kit import HEAD, start

FULL = """\
kind: Workflow
name: order
version: 1.10
description: Bestellung für später 🙂
idempotency: required
search_attributes:
  - {name: customer, from: $.input.customer}
schedule: {cron: "0 9 * * 1-5", timezone: Europe/Berlin, input: {mode: full}, paused: no}
trigger: {stream: orders, batch_size: 5, mode: shared}
plans:
  pay:
    selection: health-weighted
    executors:
      - name: a
        run: "@actions/a"
        retry: {max_attempts: 2, backoff: exponential_jitter, initial_delay_ms: 200}
        breaker: {failure_threshold: 2}
        rate_limit: {max_per_second: 5}
    health: {window_ms: 300000}
    cache: {key: "pay:{input.id}", invalidate_on: [refunded]}
    fallback: {value: {ok: false}}
    errors: {fatal: [fraud]}
start:
  run: "@plan/pay"
  input_mapping: {id: $.input.id, face: 🙂}
  transitions: {success: approve, no: Refused}
steps:
  approve:
    wait_for_signal: {type: on, timeout_ms: 3600000, on_timeout: Refused}
    transitions: {success: flo.Completed}
  unreachable:
    run: "@workflow/child:2"
    for_each: $.steps._start.output.items
    transitions: {success: start}
terminals:
  Refused: {status: cancelled}
output: $.steps.approve.output
"""
PROGRAM = parse(FULL.encode()).program


def test_words_and_versions_stay_text():
    assert (PROGRAM["version"], PROGRAM["steps"]["approve"]["signal"]) == ("1.10", "on")
    assert "no" in PROGRAM["steps"]["start"]["transitions"]
    assert (PROGRAM["schedule"]["paused"], PROGRAM["schedule"]["max_concurrent"]) == (False, 1)
    mapping = "{a: no, b: 007, c: 1.10, d: '1', e: True, f: ~, g: 2026-01-02, h: 1:30, i: !!str 5}"
    assert start(f"start: {{run: '@actions/a', input: {mapping}}}").call.input == (
        b'{"a":"no","b":"007","c":1.10,"d":"1","e":true,"f":null,"g":"2026-01-02","h":"1:30","i":"5"}'
    )


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("search_attributes", "searchAttributes"),
        ("from: $.input", "path: input"),
        ("max_attempts", "maxAttempts"),
        ("max_attempts", "max"),
        ("initial_delay_ms", "backoffMs"),
        ("exponential_jitter, initial_delay_ms: 200", "exp-jitter-200ms"),
        ("exponential_jitter", "exponential-jitter"),
        ('run: "@actions/a"', 'action: "@actions/a"'),
        ('run: "@plan/pay"', "run: @plan/pay"),
        ("window_ms: 300000", "window: 5m"),
        ("{key:", "{keyTemplate:"),
        ("errors", "classifyError"),
        ("{ok: false}", """'{"ok": false}'"""),
        ("input_mapping", "input"),
        ("{id: $.input.id, face: 🙂}", """'{"id": "$.input.id", "face": "🙂"}'"""),
        ("timeout_ms: 3600000", "timeoutMs: 1h"),
        ("for_each", "forEach"),
        ("_start.output.items", "start.output['items']"),
        ("{status: cancelled}", "{<<: [&end {status: cancelled}, *end]}"),
        ("kind:", "---\nnamespace: prod\nkind:"),
    ],
)
def test_other_spellings_mean_the_same(old, new):
    assert old in FULL
    assert parse(FULL.replace(old, new).encode())[::2] == (PROGRAM, [])


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-32"])
def test_files_of_other_editors_are_taken(encoding):
    assert parse(FULL.replace("\n", "\r\n").encode(encoding)).program == PROGRAM


@pytest.mark.parametrize("indent", [None, "\t"])
def test_json_is_taken(indent):
    value = yaml.load(FULL, yaml.BaseLoader)
    value["plans"]["pay"]["fallback"]["value"] = {"ok": False}
    assert parse(json.dumps(value, indent=indent).encode()).program == PROGRAM


def test_the_parser_in_python_agrees(monkeypatch):
    monkeypatch.setattr(document, "_LOADER", yaml.SafeLoader)
    assert parse(FULL.encode()).program == PROGRAM


MISTAKES = [
    ("kind: Workflow", "kind: Processing", "allowed: Workflow"),
    ("idempotency: required", "idempotency: requird", "did you mean 'required'"),
    ("Europe/Berlin", "Europe/Bonn", "Europe/Bonn"),
    ("0 9 * * 1-5", "0 25 * * *", "0 25"),
    ("batch_size: 5", "batch_size: many", "whole number from 1"),
    ("breaker:", "braker:", "did you mean 'breaker'"),
    ("{input.id}", "{id}", "placeholders"),
    ("[fraud]", "fraud", "must be a list"),
    ("@plan/pay", "@plan/pai", "no plan 'pai'"),
    ("$.input.id,", "$.inptu.id,", "did you mean 'input'"),
    ("success: approve", "success: aprove", "did you mean 'approve'"),
    ("timeout_ms: 3600000", "timeout_ms: 3.600", "whole milliseconds"),
    ("@workflow/child:2", "child", "@actions/NAME"),
    ("$.steps.approve.output", "$.steps.approval.output", "no step 'approval'"),
]
MORE = [
    ("version: 1.10", "version:", "needs a value for 'version'"),
    ("version: 1.10", "version: 1.10\nname: other", "already defined in line 2"),
    ("timeout_ms: 3600000", "timeout_ms: 1, timeoutMs: 2", "means the same"),
    ("{id: $.input.id, face: 🙂}", "'{id: 1}'", "not valid JSON"),
    ("{id: $.input.id, face: 🙂}", "$.item", "only in the input of a step with for_each"),
    ("face: 🙂", "face: !!python/name:os.system ''", "tag"),
    ("face: 🙂", "face: {{ input.x }}", "a key must be text"),
    ("  unreachable:", "  flo.Failed:", "reserved"),
    ("  unreachable:", "\tunreachable:", "indent with spaces"),
    ("    for_each:", "    sleep: 1s\n    for_each:", "exactly one of"),
    ("  input_mapping:", "  concurrency: 5\n  input_mapping:", "only a step with 'for_each'"),
    ('cron: "0 9 * * 1-5"', "interval: 1h", "no timezone"),
    ("output: $", "---\noutput: $", "second document"),
    ("kind: W", "```yaml\nkind: W", "fences of Markdown"),
    ("kind: Workflow\n", "kind:\xa0Workflow\n", "no-break spaces"),
    ("später", "sp\x00ter", "U+0000"),
]


def line_of(old):
    return FULL[: FULL.index(old)].count("\n") + 1


@pytest.mark.parametrize(("old", "new", "words"), MISTAKES + MORE)
def test_a_mistake_has_its_line_and_a_remedy(old, new, words):
    ((line, _, message),) = check(FULL.replace(old, new).encode())
    assert words in message
    assert 0 <= line - line_of(old) <= new.count("\n")


def test_all_mistakes_are_told_at_once():
    text = FULL
    for old, new, _ in MISTAKES:
        text = text.replace(old, new)
    assert [each.line for each in check(text.encode())] == [line_of(old) for old, *_ in MISTAKES]


BOMB = "a0: &a0 [x, x]\n" + "".join(f"a{n + 1}: &a{n + 1} [*a{n}, *a{n}]\n" for n in range(50))
TOWER = "a0: &a0 [x]\n" + "".join(f"a{n + 1}: &a{n + 1} [*a{n}]\n" for n in range(99))


@pytest.mark.parametrize(
    ("source", "words"),
    [
        (b"", "must be a map"),
        (FULL.replace("🙂", "").encode("latin-1"), "0xFC is not UTF-8"),
        (FULL.encode("utf-16-le"), "save the file as UTF-8"),
        (b"#" * (SOURCE_BYTES_MAX + 1), "more than 524288 bytes"),
        (b"[" * 200_000, " nest"),
        (b"[" * 99, "nested more than 64"),
        (b"- " * 200_000, "nested more than 64"),
        (f"{HEAD}start: {{sleep: 1}}\noutput: '{'[' * 200_000}'".encode(), "nested more than 64"),
        (BOMB.encode(), "fewer aliases"),
        (TOWER.encode(), "nested more than 64"),
        (b"a: &a [*a]", "no complete value"),
    ],
    ids=range(11),
)
def test_what_cannot_be_read_is_refused_with_the_cause(source, words):
    (mistake,) = check(source)
    assert words in mistake.message


def test_suggestions_end_before_they_take_quadratic_time():
    steps = [f"  step{n}: {{sleep: 1, transitions: {{success: stop{n}}}}}\n" for n in range(1000)]
    mistakes = check(f"{HEAD}start: {{sleep: 1}}\nsteps:\n{''.join(steps)}".encode())
    assert len(mistakes) == 1000
    assert 0 < sum("did you mean" in each.message for each in mistakes) < 100


ODD = [
    None,
    "",
    [],
    {},
    [[]],
    {"a": {}},
    -1,
    10**40,
    1e400,
    "$",
    "$.",
    "{",
    "@",
    "\ud800",
    "9" * 5000,
]
SCRAPS = [
    *b"\t\n\0\xff{}[]:,&*!|>'\"%@#?-\\$.",
    b"<<: ",
    b'"\\U99999999"',
    b"*a",
    b"!%ff ",
    b"--- ",
]


def with_odd_value(value, chance):
    if not isinstance(value, dict | list) or not value or chance.random() < 0.15:
        return chance.choice(ODD)
    key = chance.choice(list(value) if isinstance(value, dict) else range(len(value)))
    copy = value.copy()
    copy[key] = with_odd_value(value[key], chance)
    return copy


@pytest.mark.parametrize("seed", range(2))
def test_no_text_makes_the_check_raise(seed):
    chance, value = random.Random(seed), yaml.load(FULL, yaml.BaseLoader)
    for _ in range(150):
        text = bytearray(FULL.encode())
        for scrap in chance.choices(SCRAPS, k=chance.randint(1, 3)):
            at = chance.randrange(len(text))
            text[at : at + chance.choice((0, 1, 9))] = [scrap] if isinstance(scrap, int) else scrap
        for source in (bytes(text), json.dumps(with_odd_value(value, chance)).encode()):
            program, _, mistakes = parse(source)
            assert (program is None) == bool(mistakes)
            assert all(line > 0 and column > 0 and text.encode() for line, column, text in mistakes)


def test_the_command_needs_no_server(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("good.yaml").write_bytes(FULL.encode())
    Path("bad.yaml").write_bytes(FULL.replace("success: approve", "success: aprove").encode())

    def run(*words, **options):
        return CliRunner().invoke(main, ["workflow", "check", *words], **options)

    assert (run("good.yaml").exit_code, run("good.yaml").output) == (0, "")
    both = run("bad.yaml", "good.yaml")
    assert both.exit_code == 1
    assert both.output.startswith("bad.yaml:26:26: there is no step or terminal 'aprove'")
    assert json.loads(run("-", "--format", "json", input="[]").output)["mistakes"][0]["line"] == 1
    missing = run("none.yaml", "bad.yaml")
    assert (missing.exit_code, "cannot read none.yaml" in missing.output) == (2, True)

"""Reads the text of a workflow: it yields a program, or all of its mistakes."""

from typing import Any, NamedTuple

from cluster.engine.workflows import document
from cluster.engine.workflows.document import Diagnostic, Node
from cluster.engine.workflows.fields import FieldMap, FieldReader, quoted
from cluster.engine.workflows.policies import (
    TARGET_BYTES_MAX,
    read_plan,
    read_poll,
    read_retry,
    read_target,
)
from cluster.engine.workflows.program import (
    FORMAT,
    START,
    TERMINALS,
    CompiledWorkflow,
    SearchAttribute,
    Step,
    TerminalState,
    pack_program,
)
from cluster.engine.workflows.templates import TemplateParser
from flo.exceptions import ValidationError
from flo.functions._store.schedules import Schedule, check_schedule, cron_schedule
from flo.functions._store.triggers import BATCH_SIZE_MAX
from flo.wire.limits import GROUP_NAME_BYTES_MAX, NAMESPACE_BYTES_MAX
from flo.wire.messages.workflow_terms import SOURCE_BYTES_MAX
from flo.wire.run_terms import NAME_BYTES_MAX, WAITS_MAX

STEPS_MAX = 5000
ENTRIES_MAX = 1000
"""For terminals, plans, and the transitions of a step."""
ATTRIBUTES_MAX = 32

_TOP = (
    "kind name version start steps terminals plans output schedule trigger idempotency"
    " search_attributes description namespace"
)
_KINDS = ("run", "wait_for_signal", "sleep")
_OF_RUN = ("input_mapping", "retry", "poll", "for_each", "concurrency")
_STEP = (
    "run wait_for_signal sleep transitions input_mapping|input retry poll for_each concurrency"
    " description"
)
_DAILY = "0 12 * * *"
_STATUSES = ("failed", "completed", "cancelled", "timed_out")


class ParseResult(NamedTuple):
    program: CompiledWorkflow | None
    """None if there are mistakes."""
    stored: bytes
    mistakes: list[Diagnostic]


def check(source: bytes) -> list[Diagnostic]:
    """All mistakes of a definition, in the order of its text."""
    return parse(source).mistakes


def parse(source: bytes, name: str | None = None) -> ParseResult:
    """With `name`, any other name in the text is a mistake."""
    root, mistakes = document.read(source)
    if root is not None:
        program = _DefinitionParser(FieldReader(mistakes), root).read(name)
        if not mistakes:
            stored = pack_program(program)
            if len(stored) <= SOURCE_BYTES_MAX:
                return ParseResult(program, stored, [])
            mistakes.append(Diagnostic(1, 1, "the workflow is too large: use fewer aliases"))
    return ParseResult(None, b"", sorted(dict.fromkeys(mistakes), key=lambda each: each[:2]))


class _DefinitionParser:
    def __init__(self, reader: FieldReader, root: Node) -> None:
        self._reader = reader
        self._top = top = FieldMap(reader, root, "the workflow", _TOP)
        self._steps = {START: top.node("start", needed=True)}
        for name, key, node in top.entries("steps", STEPS_MAX):
            if name in (START, "_start") or name in TERMINALS:
                reader.tell(key, f"the name {quoted(name)} is reserved: rename the step")
            else:
                self._steps[name] = node
        self._numbers = {name: number for number, name in enumerate(self._steps)}
        self._templates = TemplateParser(reader, self._numbers)
        self._terminals = self._read_terminals()
        self._places = dict.fromkeys([*self._steps, *self._terminals])
        self._plans = {
            name: read_plan(reader, self._templates, name, node)
            for name, _, node in top.entries("plans", ENTRIES_MAX)
        }

    def read(self, wanted: str | None) -> CompiledWorkflow:
        top = self._top
        top.node("kind", needed=True)
        top.choice("kind", ("Workflow",))
        top.text("description")
        top.text("namespace")
        name = top.name("name", needed=True)
        if name and wanted not in (None, name):
            differs = f"the workflow's name {quoted(name)} differs from {quoted(wanted or '')}"
            top.tell(
                "name", f"{differs}, the name it is deployed under: use the same name for both"
            )
        output = top.node("output")
        program: CompiledWorkflow = {
            "format": FORMAT,
            "name": name,
            "version": top.name("version", needed=True),
            "idempotency": top.choice("idempotency", ("none", "optional", "required")),
            "steps": {name: self._step(name, node) for name, node in self._steps.items()},
            "terminals": self._terminals,
            "plans": self._plans,
            "attributes": self._attributes(),
            "output": None if output is None else self._templates.template(output),
            "schedule": self._schedule(),
            "trigger": self._trigger(name),
        }
        for step in program["steps"].values():
            if step["number"] in self._templates.needed:
                step["is_read"] = True
        return program

    def _read_terminals(self) -> dict[str, TerminalState]:
        found = {
            name: TerminalState(status=status, output=None) for name, status in TERMINALS.items()
        }
        for name, key, node in self._top.entries("terminals", ENTRIES_MAX):
            if name in found or name in self._steps:
                other = "built-in terminal" if name in found else "step"
                self._reader.tell(
                    key, f"a {other} already has the name {quoted(name)}: choose another"
                )
            what, keys = f"the terminal {quoted(name)}", "status output description"
            fields = FieldMap(self._reader, None if node.is_null else node, what, keys)
            fields.text("description")
            output = fields.node("output")
            found[name] = {
                "status": fields.choice("status", _STATUSES),
                "output": None if output is None else self._templates.template(output),
            }
        return found

    def _step(self, name: str, node: Node | None) -> Step:
        fields = FieldMap(self._reader, node, f"the step {quoted(name)}", _STEP)
        fields.text("description")
        transitions = {
            outcome: self._place(target)
            for outcome, _, target in fields.entries("transitions", ENTRIES_MAX)
        }
        step: Step = {"number": self._numbers[name], "transitions": transitions}
        kinds = [kind for kind in _KINDS if kind in fields]
        if len(kinds) != 1:
            fields.tell(
                kinds[-1] if kinds else "run",
                f"{fields.what} needs exactly one of 'run', 'wait_for_signal' and 'sleep'",
            )
        if "run" in kinds or not kinds:
            self._call(fields, step)
        else:
            for key in _OF_RUN:
                if key in fields:
                    fields.tell(key, f"only a step with 'run' can have {key!r}")
        if "sleep" in kinds:
            step["sleep_ms"] = fields.ms("sleep", 0)
        wait = fields.part("wait_for_signal", "type timeout_ms on_timeout")
        if wait:
            step["signal"] = wait.name("type", needed=True, most=NAME_BYTES_MAX)
            step["timeout_ms"] = wait.ms("timeout_ms", 0)
            target = wait.node("on_timeout")
            if target is not None:
                step["on_timeout"] = self._place(target)
        return step

    def _place(self, node: Node) -> str:
        name = self._reader.text(node, "the target of a transition")
        if name is not None and name not in self._places:
            advice = self._reader.advice(name, self._places)
            self._reader.tell(node, f"there is no step or terminal {quoted(name)}; {advice}")
        return name or ""

    def _call(self, fields: FieldMap, step: Step) -> None:
        node, text = fields.node("run"), fields.name("run", most=TARGET_BYTES_MAX)
        if node is not None and text.startswith("@plan/"):
            step["plan"] = plan = text.removeprefix("@plan/")
            if plan not in self._plans:
                advice = self._reader.advice(plan, self._plans)
                self._reader.tell(node, f"there is no plan {quoted(plan)} in 'plans'; {advice}")
        else:
            forms = "@actions/NAME, @plan/NAME, @workflow/NAME or @workflow/NAME:VERSION"
            step["target"] = read_target(fields, text, forms)
        each, mapping = fields.node("for_each"), fields.node("input_mapping")
        if mapping is not None:
            step["input"] = self._templates.template(mapping, has_item=each is not None)
        if retry := read_retry(fields):
            step["retry"] = retry
        if poll := read_poll(fields):
            step["poll"] = poll
        if each is not None:
            path = self._reader.text(each, "'for_each'")
            step["each"] = [] if path is None else self._templates.path(each, path)
            step["concurrency"] = fields.count("concurrency", 10, 1, WAITS_MAX)
            if "plan" in step or poll:
                remedy = "move the plan or poll into a child workflow, and run that for each item"
                fields.tell("for_each", f"'for_each' cannot have a plan or a poll: {remedy}")
        elif "concurrency" in fields:
            fields.tell("concurrency", "only a step with 'for_each' can have 'concurrency'")

    def _attributes(self) -> list[SearchAttribute]:
        found: dict[str, SearchAttribute] = {}
        for item in self._top.items("search_attributes", ATTRIBUTES_MAX):
            fields = FieldMap(self._reader, item, "a search attribute", "name from|path type")
            name = fields.name("name", needed=True, most=64)
            if name and name in found:
                fields.tell("name", f"duplicate search attribute {quoted(name)}: rename one")
            kind = fields.choice("type", ("string", "number", "timestamp"))
            node, text = fields.node("from", needed=True), fields.name("from", most=1024)
            if node is not None and text:
                path = self._templates.path(node, text if text.startswith("$") else f"$.{text}")
                found[name] = {"name": name, "type": kind, "path": path}
        return list(found.values())

    def _schedule(self) -> dict[str, Any] | None:
        keys = "cron interval|interval_ms timezone|time_zone input max_concurrent paused"
        fields = self._top.part("schedule", keys)
        if not fields:
            return None
        if ("cron" in fields) == ("interval" in fields):
            fields.tell("interval", "a schedule needs exactly one of 'cron' and 'interval'")
        cron, interval_ms = fields.name("cron", most=1024), fields.ms("interval", 0, 1)
        named_zone, given = fields.name("timezone") or None, fields.node("input")
        timezone = named_zone or "UTC"
        data = "{}" if given is None else self._templates.constant(given)
        # Each part is checked beside harmless others, so that its mistake gets its own line.
        parts = {
            "interval": Schedule(interval_ms=interval_ms) if interval_ms else None,
            "timezone": Schedule("" if interval_ms else _DAILY, interval_ms and 1000, timezone),
            "input": Schedule(cron=_DAILY, input=data.encode()),
        }
        for key, part in parts.items():
            try:
                if part is not None and key in fields:
                    check_schedule(part)
            except ValidationError as error:
                fields.tell(key, str(error))
                named_zone = None if key == "timezone" else named_zone
        try:
            if cron:
                schedule = cron_schedule(cron, named_zone)
                cron, timezone = schedule.cron, schedule.timezone
        except ValidationError as error:
            fields.tell("cron", str(error))
        return {
            "cron": cron,
            "interval_ms": interval_ms,
            "timezone": timezone,
            "input": data,
            "max_concurrent": fields.count("max_concurrent", 1, 0, 1000),
            "paused": fields.flag("paused"),
        }

    def _trigger(self, workflow: str) -> dict[str, Any] | None:
        keys = "stream namespace consumer_group mode batch_size batch_timeout_ms"
        fields = self._top.part("trigger", keys)
        if not fields:
            return None
        fields.choice("mode", ("shared", "exclusive", "key_shared"))
        return {
            "stream": fields.name("stream", needed=True, most=NAME_BYTES_MAX),
            "namespace": fields.name("namespace", most=NAMESPACE_BYTES_MAX),
            "group": fields.name("consumer_group", most=GROUP_NAME_BYTES_MAX) or f"wf-{workflow}",
            "batch_size": fields.count("batch_size", 1, 1, BATCH_SIZE_MAX),
            "batch_timeout_ms": fields.ms("batch_timeout_ms", 5000),
        }

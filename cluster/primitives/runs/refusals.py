"""The words with which commands about runs are refused, and runs are ended.

They are stored in results and rows, so other words need a new level: see `stored_texts`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.runs.inputs import value_at
from cluster.primitives.stored_texts import OUTBOX_FULL
from flo.wire import run_terms as terms
from flo.wire.messages.run_edits import HEAD_BYTES_MAX
from flo.wire.messages.run_ids import format_id
from flo.wire.phrases import DISABLED, UNDEFINED
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.primitives.runs.functions import Function
    from cluster.primitives.runs.record import Run
    from cluster.state.commands import Result

TOO_MANY_DEMANDS: Final[Result] = (
    int(Reason.OUT_OF_RANGE),
    b"the unfinished runs of the function ask for %d different sets of labels already: use labels"
    b" for kinds of workers, and put other data into the input" % terms.LABEL_SETS_MAX,
)
ID_TAKEN: Final[Result] = (
    int(Reason.CONDITION_FAILED),
    b"a run of another function has this id: make a new one",
)
OTHER_SERVER: Final[Result] = (
    int(Reason.CONDITION_FAILED),
    b"an action and a workflow or schedule cannot have one name: choose another one, or use"
    b" `flo workflow` or `flo schedule`",
)
NO_EDITS: Final[Result] = (
    int(Reason.CONDITION_FAILED),
    b"the steps of a workflow or schedule cannot be edited: cancel the run, and start another one",
)
NO_HEAD: Final[Result] = (
    int(Reason.OUT_OF_RANGE),
    b"the data of an edit must begin with a line of at most %d bytes" % HEAD_BYTES_MAX,
)


def posts_full(level: int) -> Result:
    return int(Reason.SHARD_BUSY), OUTBOX_FULL.at(level)


def disabled(name: bytes) -> Result:
    return int(Reason.CONDITION_FAILED), shown(name) + DISABLED + b"enable it first"


def state_name(state: int) -> bytes:
    return terms.RunState(state).name.lower().encode()


def shown(name: bytes) -> bytes:
    """A name in quotes, as valid UTF-8."""
    return b"'" + name.decode(errors="replace").encode() + b"'"


def no_function(
    name: bytes, remedy: bytes = b"start a worker that has it, or register it"
) -> Result:
    return int(Reason.NOT_FOUND), b"the function " + shown(name) + UNDEFINED + remedy


def no_run(run_id: bytes) -> Result:
    cause = "it was never started in this namespace, or is no longer kept"
    return int(Reason.NOT_FOUND), f"there is no run {format_id(run_id)}: {cause}".encode()


def stale(run: Run) -> Result:
    text = b"the task is over, and the run's state is %b: drop the task" % state_name(run.state)
    return int(Reason.STALE_REPORT), text


def not_now(run: Run, rule: bytes) -> Result:
    text = b"the run's state is %b: %b" % (state_name(run.state), rule)
    return int(Reason.CONDITION_FAILED), text


def out_of_range(text: bytes) -> Result:
    return int(Reason.OUT_OF_RANGE), text


def no_step(run: Run) -> Result:
    return out_of_range(b"the run has %d steps, numbered from 0: name one of them" % run.steps)


def too_large(what: bytes, data: bytes, reader: bytes = b"a workflow") -> bytes:
    text = b"the %b has %d bytes, and %b takes at most %d: store it elsewhere, and pass its key"
    return text % (what, len(data), reader, terms.DATA_BYTES_MAX)


def of_large_input(function: Function, data: bytes) -> bytes:
    """Why a function takes no input above the standard limit; empty if it does. Finding a field in
    such an input would hold up the partition, and no worker of Ironflow would ever get the run."""
    rules = function.rules
    if rules.engine:
        return too_large(b"input", data)
    if rules.key or rules.actor_key or any(rule[1] for rule in rules.cancel_on):
        return too_large(b"input", data, b"a function with key= or a field in cancel_on=")
    if value_at(function.about, b"ironflow.id") is not None:
        return too_large(b"input", data, b"a function of Ironflow's API")
    return b""


def steps_max_of(run: Run) -> int:
    return terms.LARGE_STEPS_MAX if run.size_class else terms.STEPS_MAX


def bytes_max_of(run: Run) -> int:
    return terms.LARGE_RUN_BYTES_MAX if run.size_class else terms.RUN_BYTES_MAX


def excess(run: Run, nbytes: int, *, steps: int = 0, waits: int = 0, messages: int = 0) -> bytes:
    """Why the run cannot grow by so much; empty if it can."""
    steps_max, bytes_max = steps_max_of(run), bytes_max_of(run)
    if run.steps + steps > steps_max:
        remedy = b"divide the work among child runs, or start a new run that goes on"
        return _over(run.steps + steps, b"steps", steps_max, remedy)
    if run.waits + waits > terms.WAITS_MAX:
        return _over(run.waits + waits, b"open waits", terms.WAITS_MAX, b"wait for fewer at a time")
    if messages and run.messages + messages > terms.MESSAGES_MAX:
        remedy = b"send more when it has received some"
        return _over(run.messages + messages, b"unread messages", terms.MESSAGES_MAX, remedy)
    if nbytes > 0 and run.nbytes + nbytes > bytes_max:
        remedy = b"store large data elsewhere, and pass its key"
        return _over(run.nbytes + nbytes, b"bytes of data", bytes_max, remedy)
    return b""


def _over(figure: int, what: bytes, most: int, remedy: bytes) -> bytes:
    return b"the run would have %d %b, at most %d are allowed: %b" % (figure, what, most, remedy)

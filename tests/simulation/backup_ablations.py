"""Switches off protections of a cut. They replace calls in a node's table, which also works in the
compiled build."""

from functools import partial

from cluster.backup.write_barriers import APPEND, HOLD
from tests.simulation.node import SimNode


def switch_off(patch, code, replacement):
    """`replacement` gets the node, its `WriteBarriers`, the real call, and the arguments of
    that."""
    assemble = SimNode._assemble

    def assemble_without(node):
        assemble(node)
        calls = node.forwarding.node_calls
        calls[code] = partial(replacement, node, node.parts.backups._holds, calls[code])

    patch.setattr(SimNode, "_assemble", assemble_without)


def _no_hold(node, _holds, hold, args, tell):
    hold(args, tell)
    for partition in node.partitions.values():
        partition.is_held = False


def _late_append(node, holds, append, args, tell):
    if not holds._held:
        holds._rests_until = 0.0
        node.forwarding.node_calls[HOLD](args, lambda _: None)
    append(args, tell)


def _any_term(_node, holds, append, args, tell):
    holds._held = {each: each.group.term for each in holds._held}
    append(args, tell)


def _early_answer(_node, holds, append, args, tell):
    append(args, tell)
    while holds._appended:
        tell((0, tuple(tuple(each) for each in holds._appended.pop().marks)))


def _endless_hold(node, _holds, hold, args, tell):
    """Only a tick ends it, and a node may skip these."""
    timers = list(node.timers)
    hold(args, tell)
    node.timers = [*timers, (node.world.clock.now + 1, lambda: None)]


NO_HOLD = HOLD, _no_hold
APPEND_AFTER_THE_HOLD = APPEND, _late_append
NO_CHECK_OF_THE_TERM = APPEND, _any_term
ANSWER_BEFORE_THE_COMMIT = APPEND, _early_answer
NO_TIMER = HOLD, _endless_hold

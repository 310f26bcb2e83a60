"""Every kind of fault that a run's own cluster can have, in the groups that `--faults` takes."""

from collections.abc import Iterable
from pathlib import Path

from bench.chaos.backlog_faults import BACKLOG_FAULTS
from bench.chaos.damage_faults import DAMAGE_FAULTS
from bench.chaos.deploy_faults import DEPLOY_FAULTS
from bench.chaos.disk_faults import DISK_FAULTS
from bench.chaos.engine_faults import AHEAD, ENGINE_FAULTS, LEAP
from bench.chaos.faults import FAULTS, POWER_FAULTS, Kinds, TargetPicker
from bench.chaos.lasting_faults import LASTING_DISKS, LASTING_LINKS
from bench.chaos.link_faults import SlowLinks
from bench.chaos.member_faults import MEMBER_FAULTS
from bench.chaos.proxy import LinkDelay

_NEED_SHIM = ("full-disk", "power", "lasting-disks")
_NO_SHIM = "this fault group needs a C compiler (gcc or cc)"


def _late(draw: TargetPicker, delay_s: float) -> LinkDelay:
    return LinkDelay(delay_s, jitter_s=delay_s, rng=draw.another_rng())


def _of(table: Kinds, *names: str) -> Kinds:
    return {name: table[name] for name in names}


GROUPS: dict[str, Kinds] = {
    "kill": _of(FAULTS, "kill all", "kill a majority", "kill a node"),
    "freeze": _of(FAULTS, "pause a node"),
    "cut": _of(
        FAULTS,
        *("isolate a node", "mute a node", "deafen a node", "refuse peers of a node"),
        *("cut a pair", "cut one way of a pair"),
        *("refuse clients of a node", "cut requests to a node", "cut answers of a node"),
    ),
    "slow": {
        "delay all links": lambda draw: SlowLinks(draw.nodes, _late(draw, 0.04)),
        "delay the links of a node": lambda draw: SlowLinks([draw.one()], _late(draw, 0.1)),
        "throttle all links": lambda draw: SlowLinks(draw.nodes, LinkDelay(0.005, 0, 256 << 10)),
        "throttle the links of a node": lambda draw: SlowLinks(
            [draw.one()], LinkDelay(0.005, 0, 64 << 10)
        ),
    },
    "full-disk": DISK_FAULTS,
    "lost-disk": _of(MEMBER_FAULTS, "empty a directory"),
    "bad-disk": DAMAGE_FAULTS,
    "power": POWER_FAULTS,
    "clock": _of(
        ENGINE_FAULTS,
        *AHEAD,
        *("a clock an hour behind", "a clock minutes behind", "all clocks seconds behind", LEAP),
    ),
    "restart": _of(ENGINE_FAULTS | FAULTS, "restart all in turn", "terminate a node"),
    "members": _of(MEMBER_FAULTS, "remove a dead node", "remove a node", "add a node"),
    "engine": _of(ENGINE_FAULTS, "kill all engines", "kill an engine", "pause an engine"),
    "backlog": BACKLOG_FAULTS,
    "deploy": DEPLOY_FAULTS,
    "lasting-links": LASTING_LINKS,
    "lasting-disks": LASTING_DISKS,
}
"""The harshest kind of each comes first."""

LASTING = (*LASTING_LINKS, *LASTING_DISKS)
"""They bring their own second fault, and their rounds are long."""

SECONDS = ("kill a node", "pause a node", "isolate a node", "delay the links of a node")
"""What may come on top of another fault. None of them loses data or changes members, so two faults
never cost the only copies of a write."""


def possible(groups: Iterable[str], shim: Path | None) -> tuple[tuple[str, ...], dict[str, str]]:
    """The kinds of these groups that this machine can have, and why it cannot have the others."""
    wanted = dict.fromkeys(groups)
    if unknown := [group for group in wanted if group not in GROUPS]:
        raise ValueError(f"unknown fault group {unknown[0]!r}: choose from {', '.join(GROUPS)}")
    left_out = {group: _NO_SHIM for group in wanted if group in _NEED_SHIM and shim is None}
    chosen = [group for group in GROUPS if group in wanted and group not in left_out]
    return tuple(name for group in chosen for name in GROUPS[group]), left_out

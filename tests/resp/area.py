"""What a module `grammar_*` adds to the random comparison. `areas` lists these modules."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from tests.resp.connection import Command, Reply

if TYPE_CHECKING:
    from tests.resp.grammar import Arguments

Normaliser = Callable[[Command, Reply], object]


@dataclass(frozen=True)
class Area:
    forms: tuple[str, ...]
    """As in `grammar`."""
    types: tuple[str, ...] = ()
    """Words that stand for a key: mostly one of two for this type, sometimes one of any type."""
    words: Mapping[str, Callable[["Arguments"], bytes]] = field(default_factory=dict)
    """Further words in lower case. They draw from `Arguments.rng`."""
    one_partition: tuple[str, ...] = ()
    """Beginnings of the forms whose keys must live in one partition."""
    fill: Callable[["Arguments"], list[Command]] = lambda _: []
    """Makes data, at the start of a scenario and now and then."""
    adjust: Callable[[Command], list[Command]] = lambda command: [command]
    """What is sent for a drawn command of `forms`, which may be garbled; at least one command."""
    contents: tuple[str, ...] = ()
    """Reads such as "LRANGE key 0 -1", which are compared for every key at the end."""
    normalisers: Mapping[bytes, Normaliser] = field(default_factory=dict)
    """By name in upper case: what must be equal in two unequal replies that are no errors."""
    scans: Mapping[bytes, int] = field(default_factory=dict)
    """Commands like ZSCAN, whose cursors are followed, with the items of one element."""
    scripts: tuple[str, ...] = ()
    """Fixed commands, separated by semicolons, whose replies are compared too."""


def unordered(_command: Command, reply: Reply, width: int = 1) -> object:
    raws = [each.raw for each in reply.items]
    return header(reply), sorted(raws[at : at + width] for at in range(0, len(raws), width))


def unordered_pairs(command: Command, reply: Reply) -> object:
    return unordered(command, reply, 2)


def shape(command: Command, reply: Reply) -> object:
    """For what is drawn at random: kinds, nulls and numbers of items."""
    is_null = header(reply) in (b"$-1", b"*-1")
    return reply.kind, is_null, [shape(command, each) for each in reply.items]


def header(reply: Reply) -> bytes:
    return reply.raw.partition(b"\r\n")[0]

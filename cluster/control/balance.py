"""Evens out how many replicas, or leaderships, the nodes have.

A set of partitions is the bits of an integer, so one step finds all that a node can give another.
"""

from collections.abc import Callable, Collection, Iterator
from typing import TypeAlias

Movable: TypeAlias = Callable[[int, int], int]
"""The partitions that one node can give to another."""


def lowest(partitions: int) -> int:
    return (partitions & -partitions).bit_length() - 1


def evening_moves(
    load: dict[int, int], away: Collection[int], movable: Movable
) -> Iterator[tuple[int, int]]:
    """Yields givers and takers until no chain of moves leads to a node with two fewer.

    The caller moves one partition for each, and counts it in `load`. Nodes that are `away` take
    nothing.
    """
    nodes = sorted(load)
    while nodes:
        nodes.sort(key=load.__getitem__)
        most = load[nodes[-1]]
        if most - load[nodes[0]] < 2:
            return
        givers = dict.fromkeys([node for node in nodes if load[node] == most], 0)
        taker = _find_taker(givers, [node for node in nodes if node not in away], load, movable)
        if not taker:
            # The nodes that were reached can give only to each other, and are even.
            nodes = [node for node in nodes if node not in givers]
        while taker and givers[taker]:
            if not movable(givers[taker], taker):
                return  # The move before has used the only partition that this one could.
            yield givers[taker], taker
            taker = givers[taker]


def _find_taker(
    givers: dict[int, int], takers: list[int], load: dict[int, int], movable: Movable
) -> int:
    """The end of a shortest chain, or 0. `givers` gains each node reached, with its giver."""
    last = list(givers)
    most = load[last[0]]
    while last:
        reached: list[int] = []
        for taker in takers:
            if taker in givers:
                continue
            for giver in last:
                if movable(giver, taker):
                    givers[taker] = giver
                    if load[taker] <= most - 2:
                        return taker
                    reached.append(taker)
                    break
        last = reached
    return 0

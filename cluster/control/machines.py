"""Lets the plan treat each machine as one node, and spreads its replicas over its members."""

from collections.abc import Collection

from cluster.control.document import LEAVING, MembershipDocument, Placement


class MachineGrouping:
    """The machines that stay, each under the id of one member
    (`MembershipDocument.machine_ids`)."""

    def __init__(self, document: MembershipDocument, away: Collection[int]) -> None:
        self._ids = document.machine_ids()
        self._members: dict[int, list[int]] = {}
        for node, record in document.nodes.items():
            if record.state != LEAVING:
                self._members.setdefault(self._ids[node], []).append(node)
        self.zones = {machine: document.nodes[machine].zone for machine in self._members}
        self.away_nodes = frozenset(away)
        self.away = frozenset(
            [at for at, members in self._members.items() if self.away_nodes.issuperset(members)]
        )
        """The machines whose members are all away."""

    def merged(self, placement: Placement) -> Placement:
        """With machines in place of nodes."""
        nodes = tuple([self._ids.get(node, node) for node in placement.nodes])
        return Placement(nodes, placement.voter_count)

    def one_of_each(self, preferred: Collection[int]) -> set[int]:
        """A member of each machine: a preferred one, or else one that is there."""
        return {
            min([(node not in preferred, node in self.away_nodes, node) for node in members])[2]
            for members in self._members.values()
        }

    def assigned(self, placements: list[Placement], present: list[Placement]) -> list[Placement]:
        """`placements` with members in place of machines. Those of `present` keep their replicas,
        as far as all members of a machine can still lead and hold equally many."""
        rows = [list(each.nodes) for each in placements]
        for machine, members in self._members.items():
            if len(members) == 1:
                continue
            load = dict.fromkeys(members, 0)
            held = [number for number, each in enumerate(placements) if machine in each.nodes]
            led = [number for number in held if placements[number].nodes[0] == machine]
            others = [number for number in held if placements[number].nodes[0] != machine]
            # With even leaders, a member that holds too many has a replica that it does not lead.
            for numbers in (led, others):
                for node, own in self._share(numbers, present, load).items():
                    for number in own:
                        rows[number][placements[number].nodes.index(machine)] = node
        return [
            Placement(tuple(row), each.voter_count)
            for row, each in zip(rows, placements, strict=True)
        ]

    def _share(
        self, numbers: list[int], present: list[Placement], load: dict[int, int]
    ) -> dict[int, list[int]]:
        """Gives partitions to the members in `load` so that it gets even, and counts them there."""
        shares: dict[int, list[int]] = {node: [] for node in load}
        takers = [node for node in load if node not in self.away_nodes]
        new: list[int] = []
        for number in numbers:
            holders = [node for node in present[number].nodes if node in load]
            if holders:
                shares[holders[0]].append(number)
                load[holders[0]] += 1
            else:
                new.append(number)
        for number in new:
            taker = min(takers or list(load), key=load.__getitem__)
            shares[taker].append(number)
            load[taker] += 1
        while takers and numbers:
            giver = max([node for node in load if shares[node]], key=load.__getitem__)
            taker = min(takers, key=load.__getitem__)
            if load[giver] - load[taker] < 2:
                break
            shares[taker].append(shares[giver].pop())
            load[giver] -= 1
            load[taker] += 1
        return shares

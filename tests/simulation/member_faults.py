"""What operators do to the members of a cluster, and what happens to machines meanwhile."""

from collections.abc import Callable
from functools import partial

from cluster.control import changes
from cluster.control.document import DRAINING, LEAVING, MembershipDocument, NodeRecord
from cluster.membership.registry import MembershipEdit
from tests.simulation.faults import FAULTS, Fault, lose_disk, victim
from tests.simulation.member_world import MemberWorld
from tests.simulation.node import peer_address_of
from tests.simulation.releases import FORMER, NEXT, PRESENT
from tests.support.memory_files import Crash

NODES_MAX = 7
_ZONES = ("", "a", "b", "c")


def _staying(world: MemberWorld) -> list[int]:
    return [at for at, each in world.document.nodes.items() if each.state != LEAVING]


def join(world: MemberWorld) -> None:
    joining = sum(each.change.action == "join" for each in world.orders)
    if len(world.document.nodes) + joining >= NODES_MAX:
        return
    record = NodeRecord(
        zone=world.rng.choice(_ZONES),
        address=str(peer_address_of(world.document.next_id)),
        incarnation=f"{world.rng.getrandbits(128):032x}",
    )
    world.order(MembershipEdit(partial(changes.join, record=record), "join"))


def _remove(world: MemberWorld) -> None:
    node_id = victim(world).node_id
    world.order(MembershipEdit(partial(changes.remove, node_id=node_id), "remove"))


def _remove_dead(world: MemberWorld) -> None:
    """The machine stays off, unless the removal is refused."""
    node = victim(world)
    is_possible = len(_staying(world)) > world.document.replication
    if is_possible and node.release is not FORMER and world.crash_for_good(node, Crash.SYNCED):
        world.switch_off(node.node_id)
        change = MembershipEdit(partial(changes.remove, node_id=node.node_id), "remove dead")
        world.order(change, partial(world.switch_on, node.node_id))


def _drain(world: MemberWorld) -> None:
    node_id = victim(world).node_id
    record = world.document.nodes.get(node_id)
    undo = record is not None and record.state == DRAINING
    world.order(MembershipEdit(partial(changes.drain, node_id=node_id, undo=undo), "drain"))


def set_replication(world: MemberWorld, replication: int = 0) -> None:
    possible = [each for each in (1, 2, 3, 3, 3, 4, 5, 5) if each <= len(_staying(world))]
    edit = partial(
        changes.configure, zones={}, replication=replication or world.rng.choice(possible)
    )
    world.order(MembershipEdit(edit, "replication"))


def _set_zone(world: MemberWorld) -> None:
    """By a command, or by the settings of the node's next start."""
    node, zone = victim(world), world.rng.choice(_ZONES)
    if node.release is not FORMER and world.rng.random() < 0.3:
        node.zone = zone
    else:
        world.order(
            MembershipEdit(partial(changes.set_zone, node_id=node.node_id, zone=zone), "zone")
        )


def hold_level(world: MemberWorld, *, is_held: bool | None = None) -> None:
    wanted = not world.document.is_held if is_held is None else is_held

    def edit(document: MembershipDocument) -> MembershipDocument:
        return document._replace(is_held=wanted)

    if all(each.release is not FORMER for each in world.nodes.values()):
        world.order(MembershipEdit(edit, "hold"))


def _upgrade(world: MemberWorld) -> None:
    """Restarts a node of the oldest release with the following one."""
    node = min(world.nodes.values(), key=lambda each: each.release.newest_level)
    if node.release is FORMER or (node.release is PRESENT and world.rng.random() < 0.4):
        if node.alive:
            world.crash(node.node_id, Crash.PROCESS)
        world.change_release(node.node_id, PRESENT if node.release is FORMER else NEXT)
        world.restart(node.node_id)


def _machine_returns(world: MemberWorld) -> None:
    """A removed one may come with a disk that knows nothing of its removal."""
    if not world.away:
        return
    node = world.away[world.rng.choice(list(world.away))]
    if node.directory.held.is_removed and world.has_usable_former_disk(node.node_id):
        world.put_former_disk_back(node)
    if world.document.is_removed(node.node_id) or world.rng.random() < 0.3:
        world.switch_on(node.node_id)


def _former_directory_returns(world: MemberWorld) -> None:
    nodes = [each for at, each in world.nodes.items() if world.has_usable_former_disk(at)]
    if nodes and world.crash_for_good(node := world.rng.choice(nodes), Crash.PROCESS):
        world.put_former_disk_back(node)


def _row(name: str, weight: int, inject: Callable[[MemberWorld], None]) -> Fault:
    """Calm plans have as many of these as others."""
    return Fault(name, weight, inject, is_mild=True)  # type: ignore[arg-type]


FAULTS_OF_MEMBERS = [
    *FAULTS,
    _row("join", 4, join),
    _row("remove", 2, _remove),
    _row("remove a dead node", 2, _remove_dead),
    _row("drain", 1, _drain),
    _row("replication", 4, set_replication),
    _row("zone", 2, _set_zone),
    _row("hold", 1, hold_level),
    _row("upgrade", 10, _upgrade),
    _row("disk replaced", 2, lose_disk),
    _row("machine returns", 3, _machine_returns),
    _row("former directory returns", 2, _former_directory_returns),
]

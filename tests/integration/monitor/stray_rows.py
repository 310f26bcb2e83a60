"""Reaches into the replicas of running nodes, to make one differ from the others."""

from cluster.state.checksum import seal
from cluster.state.store import Table
from tests.support.waiting import until

STRAY = b"stray"
SEALED = seal(STRAY, b"1")


def parts(nodes, node):
    return nodes.running[node]._parts


async def leader_of(nodes, number=0):
    def leader():
        groups = {node: parts(nodes, node).groups.get(number) for node in nodes.running}
        ready = [node for node, each in groups.items() if each and each.group.is_ready]
        return all(groups.values()) and ready and ready[0]

    return await until(leader)


def add_row(nodes, node, number=0, value=SEALED):
    """Stores a row that no entry has written."""
    replica = parts(nodes, node).groups[number].replica
    replica.flush()
    replica._reading.close()
    with replica.backing.write() as txn:
        txn.put(Table.LISTENS, STRAY, value)
    replica._changes.begin_anew(replica._begin_read())


def set_aside(nodes, node):
    return sorted((nodes.data_dir(node) / "state").glob("set-aside-*"))

"""A second count of a replica's usage, to compare its meter with."""

from cluster.primitives.usage.scan import UsageScan


def finish(scan, replica):
    with replica.backing.read() as txn:
        while not scan.is_done:
            scan.step(txn)
    return scan


def recount(replica, like):
    """The sums of the namespaces that `like` tracks, by a new scan of the store."""
    scan = UsageScan(0, 0, like.tracked)
    scan.all_counted = like.all_counted
    return tracked_sums(finish(scan, replica))


def tracked_sums(scan):
    return {name: scan.totals[name] for name in scan.tracked}

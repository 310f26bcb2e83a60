"""`python -m bench.chaos.small_node`: `flo node`, but with a small log.

Its segments are switched, its snapshots taken and sent, every few seconds instead of every few
hours: in every run. It logs what it does, and may have one of `defects`.
"""

import argparse
import logging
import sys

from bench.chaos import defects, volumes
from cluster.config.node import Limits, NodeConfig
from cluster.process import run
from cluster.storage import files
from cluster.storage.wal_config import WalConfig

_LOG = logging.getLogger("flo.node")
_LIMITS = Limits(
    value_bytes_max=64 << 10, batch_bytes_max=64 << 10, log_bytes_max=384 << 10, takeover_wait_s=0.5
)
_WAL = WalConfig(
    segment_bytes=192 << 10, tail_bytes=16 << 10, batch_bytes_max=160 << 10, groups_max=8
)


def main() -> int:
    """Runs until SIGTERM; the exit code."""
    parser = argparse.ArgumentParser()
    for name in ("--listen", "--peer-listen", "--advertise", "--data-dir"):
        parser.add_argument(name, required=True)
    parser.add_argument("--id", required=True, type=int)
    for name in ("--cluster", "--join"):
        parser.add_argument(name)
    for name in ("--partitions", "--ironflow-port"):
        parser.add_argument(name, type=int)
    parser.add_argument("--defect", choices=defects.DEFECTS)
    given = parser.parse_args()
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    if given.defect:
        try:
            defects.plant(given.defect)
        except ValueError as error:
            parser.error(str(error))
        _LOG.warning("this node has the planted defect %s", given.defect)
    founding = {"members": given.cluster, "partition_count": given.partitions}
    config = NodeConfig(
        given.data_dir,
        node_id=given.id,
        listen=given.listen,
        peer_listen=given.peer_listen,
        advertise=given.advertise,
        ironflow_port=given.ironflow_port,
        limits=_LIMITS,
        wal=_WAL,
        **({"join": given.join} if given.join else founding),
    )
    files.free_bytes = volumes.free_bytes
    return run(config)


if __name__ == "__main__":
    sys.exit(main())

"""The bootstrap parameters of three nodes."""

from cluster.control.bootstrap_config import BootstrapParameters
from cluster.util.addresses import parse_members

THREE = BootstrapParameters(parse_members("1=a:1,2=b:1,3=c:1"), partition_count=4)

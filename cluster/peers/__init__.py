"""The network between nodes: authenticated links, frames of messages, redialing. See DESIGN.md."""

from cluster.peers.config import PeerConfig, PeerHandler
from cluster.peers.identity import PeerIdentity, PeerRefusal, RefusalCode
from cluster.peers.network import ListenError, MessageTooLargeError, PeerNetwork
from cluster.peers.packing import Message, pack_message
from cluster.peers.secret import (
    SecretError,
    create_secret_file,
    load_secret,
    secret_fingerprint,
)
from cluster.peers.timers import LoopTimers, ManualTimers, Timer, Timers

__all__ = [
    "ListenError",
    "LoopTimers",
    "ManualTimers",
    "Message",
    "MessageTooLargeError",
    "PeerConfig",
    "PeerHandler",
    "PeerIdentity",
    "PeerNetwork",
    "PeerRefusal",
    "RefusalCode",
    "SecretError",
    "Timer",
    "Timers",
    "create_secret_file",
    "load_secret",
    "pack_message",
    "secret_fingerprint",
]

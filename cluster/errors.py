"""Errors that keep a node from starting or make it stop."""


class StartError(Exception):
    """The node refuses to start; the first line of the message gives the reason, the rest a
    remedy."""


class DataDamagedError(StartError):
    """Data on disk is damaged; `partition` is set when only that partition's state is affected."""

    def __init__(self, message: str, partition: int | None = None) -> None:
        super().__init__(message)
        self.partition = partition


class LogLostError(DataDamagedError):
    """The node has provably lost entries or votes, so its replicas must not vote again."""


class LogBrokenError(LogLostError):
    """The log has a gap or a damaged batch before its end."""


class LogEndLostError(LogLostError):
    """The log is readable, but ends before entries that were synced."""


class NodeFailedError(Exception):
    """The node had to stop; acknowledged writes are not lost."""


class NodeRemovedError(NodeFailedError):
    """The cluster has removed this node, so its data directory is of no use any more."""


def removed_message(node_id: int) -> str:
    return (
        f"node {node_id} was removed from its cluster. Its data directory can be deleted; to add"
        " this machine again, start it on an empty one with --join"
    )


class ConfigError(ValueError):
    """An invalid setting, or two incompatible ones; the message names them.

    settings: their names, as in NodeConfig and Limits.
    """

    def __init__(self, problem: str, *settings: str) -> None:
        super().__init__(problem)
        self.settings = settings


def cannot_load(feature: str) -> str:
    """The message for a feature whose import at its first use has failed."""
    return (
        f"the node cannot load {feature}; its log has the cause. If its installation was replaced "
        "or deleted, restart the node"
    )

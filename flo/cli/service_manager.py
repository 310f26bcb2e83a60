"""Tells systemd when a node serves and when it stops, by the protocol of sd_notify(3)."""

import logging
import os
import socket

_VARIABLE = "NOTIFY_SOCKET"
_SEND_S = 1.0

logger = logging.getLogger("flo.node")


class SystemdNotifier:
    """Takes the manager's address out of the environment, so that no child process gets it."""

    def __init__(self) -> None:
        self._address = os.environ.pop(_VARIABLE, "")

    def notify(self, state: str) -> None:
        """Sends a state such as "READY=1", if there is a manager. A failure is only logged."""
        address = self._address
        if not address:
            return
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
                sender.settimeout(_SEND_S)
                # "@" marks a name in the abstract namespace.
                sender.connect("\0" + address[1:] if address[0] == "@" else address)
                sender.send(state.encode())
        except OSError as error:
            logger.warning(
                "cannot send %s to the service manager at %r (%s): %s",
                *(state, address, _VARIABLE, error.strerror or error),
            )

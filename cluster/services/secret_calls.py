"""Seals and opens the secrets of functions on this node, so no value reaches a log or a peer.

Wrapped keys (`cluster/control/keyring.py`) are system keys of `ENGINE`.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final, cast

from cluster.control.keyring import load_cipher
from cluster.errors import cannot_load
from cluster.gate.request import ClientRequest, ProtocolLimits
from cluster.services.multi_step import MultiStepExecution, ask
from cluster.storage.sealed_files import DataDirectoryError
from flo.wire.messages.core import Done, Ping
from flo.wire.messages.engine import (
    SystemKeyChange,
    SystemKeyPage,
    SystemKeysCommit,
    SystemKeysRead,
)
from flo.wire.messages.engine_terms import ENGINE, system_key
from flo.wire.messages.secret import SECRETS, SecretBytes, SecretDecrypt, SecretEncrypt
from flo.wire.run_terms import ITEMS_MAX
from flo.wire.status import Ran, Reason, Refusal

if TYPE_CHECKING:
    from concurrent.futures import Executor

    from cluster.control.keyring import Keyring
    from cluster.primitives.operation import Answer, DoneCallback
    from cluster.services.multi_step import Script
    from cluster.services.relay import SubrequestRunner

logger = logging.getLogger("flo.node")

_WRAPPED: Final = system_key(SECRETS, b"key/")
_AGAIN_S: Final = 2.0


class SecretCalls:
    def __init__(
        self, relay: SubrequestRunner, timeout_s: float, keyring: Keyring, disk: Executor
    ) -> None:
        """`timeout_s` is the time of a request that names none."""
        self._relay = relay
        self._timeout_s = timeout_s
        self._keyring = keyring
        self._disk = disk
        self._slot = relay.slot_of(ENGINE, SECRETS)
        self._is_wrapping = False
        self._wrap_at = 0.0

    def seal(self, asked: ClientRequest, done: DoneCallback) -> None:
        self._run(self._seal(cast(SecretEncrypt, asked.body)), asked, done)

    def open(self, asked: ClientRequest, done: DoneCallback) -> None:
        self._run(self._open(cast(SecretDecrypt, asked.body)), asked, done)

    def _run(self, script: Script[Answer], asked: ClientRequest, done: DoneCallback) -> None:
        try:
            load_cipher()
        except (ImportError, OSError):
            logger.exception("cannot import cryptography")
            done(_failure(cannot_load("the cipher for secrets")))
            return
        self.wrap_retired()
        MultiStepExecution(self._relay, asked, self._timeout_s, done).begin(script)

    def wrap_retired(self) -> None:
        """Moves retired keys from the node's file to the partitions; call it until that is done.

        This writes system keys, and so starts an engine. A node without one should not call it.
        """
        if not self._keyring.retired or self._is_wrapping:
            return
        if self._relay.clock.monotonic() >= self._wrap_at:
            self._is_wrapping = True
            nobody = ClientRequest(Ping(), None, ProtocolLimits())
            MultiStepExecution(self._relay, nobody, self._timeout_s, self._wrapped).begin(
                self._wrap()
            )

    def _seal(self, body: SecretEncrypt) -> Script[Answer]:
        unstored = self._keyring.for_legacy_nodes
        if unstored is not None:
            yield from self._store(*unstored)
            self._keyring.for_legacy_nodes = None
        return SecretBytes(self._keyring.seal(body.namespace, body.name, body.value))

    def _open(self, body: SecretDecrypt) -> Script[Answer]:
        keyring = self._keyring
        if keyring.lacks_key_of(body.sealed):
            yield from self._learn()
        value = keyring.open(body.namespace, body.name, body.sealed)
        if value is not None:
            return SecretBytes(value)
        secret = f"the secret {body.name.decode(errors='replace')!r}"
        if keyring.lacks_key_of(body.sealed):
            return _failure(
                f"the node lacks the key to decrypt {secret}: add the encryption key or cluster "
                "secret that encrypted it as a line to --encryption-key-file on all nodes, or "
                "set the secret again"
            )
        return _failure(f"{secret} is damaged, or was set under another name: set it again")

    def _learn(self) -> Script[None]:
        wrapped: list[bytes] = []
        after, more = b"", True
        while more:
            request = SystemKeysRead(ENGINE, self._slot, _WRAPPED, after, ITEMS_MAX)
            page: SystemKeyPage = yield from ask(request)
            for row in page.rows:
                wrapped.append(row.value)
                after = row.key
            more = page.more and len(page.rows) > 0
        self._keyring.learn(wrapped)

    def _wrap(self) -> Script[Answer]:
        for key in self._keyring.retired:
            yield from self._store(*self._keyring.wrap(key))
        return Done()

    def _store(self, name: bytes, wrapped: bytes) -> Script[None]:
        writes = (SystemKeyChange(_WRAPPED + name, wrapped),)
        yield from ask(SystemKeysCommit(ENGINE, self._slot, (), writes))

    def _wrapped(self, answer: Answer) -> None:
        self._is_wrapping = False
        if isinstance(answer, Refusal):
            self._wrap_at = self._relay.clock.monotonic() + _AGAIN_S
        else:
            self._keyring.retired = []
            self._disk.submit(self._drop_retired)

    def _drop_retired(self) -> None:
        try:
            self._keyring.drop_retired()
        except DataDirectoryError as error:
            logger.error(
                "cannot delete the retired encryption keys, so they stay on disk until "
                "the next start: %s",
                error,
            )
        else:
            logger.info(
                "the previous encryption keys of function secrets are now encrypted with the "
                "current key"
            )


def _failure(message: str) -> Refusal:
    return Refusal(Reason.UNCLASSIFIED, Ran.NO, message)

"""Sets, lists and deletes the secrets of a namespace."""

import builtins
from collections.abc import Callable

from flo._rpc.caller import Caller
from flo.functions._store import secrets as _secrets
from flo.functions._store.gateway import Gateway
from flo.functions.secret_types import SecretInfo


class SecretOperations:
    """`client.secrets`: values that the cluster stores encrypted. A function that declares one
    with `secrets=` reads it from `ctx.secrets`.

    Example:
        await client.secrets.set("STRIPE_KEY", "sk_test_1")
    """

    def __init__(self, caller: Callable[[], Caller], namespace: bytes) -> None:
        self._gateway = Gateway(caller, namespace)

    async def set(self, name: str, value: str, *, description: str | None = None) -> SecretInfo:
        """Creates a secret, or replaces its value. Tasks that begin later get the new one.

        name: up to 128 ASCII letters, digits, `_` and `-`, with single dots between them.
        value: text of up to 64 KiB.
        description: up to 1 KiB, not encrypted; without it the old one stays.

        Raises ValidationError.

        Example:
            info = await client.secrets.set("MAIL_TOKEN", "t0ken", description="for the newsletter")
            print(info.name)  # MAIL_TOKEN
        """
        return await _secrets.put(self._gateway, name, value, description)

    async def list(self) -> builtins.list[SecretInfo]:
        """Lists the secrets by name, without their values.

        Example:
            for secret in await client.secrets.list():
                print(secret.name, secret.revision)
        """
        return await _secrets.listing(self._gateway)

    async def delete(self, name: str) -> bool:
        """Deletes a secret. False if there was none.

        Example:
            print(await client.secrets.delete("OLD_TOKEN"))  # False
        """
        return await _secrets.delete(self._gateway, name)

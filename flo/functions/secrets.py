"""Sets, lists and deletes the secrets of a namespace."""

import builtins
from collections.abc import Callable

from flo._rpc.caller import RpcCaller
from flo.functions._store import secrets as _secrets
from flo.functions._store.gateway import Gateway
from flo.functions.secret_types import SecretInfo


class SecretOperations:
    """`client.secrets`: values that the cluster stores encrypted. A function that declares one
    with `secrets=` reads it from `ctx.secrets`.

    Example:
        await client.secrets.set("STRIPE_KEY", "sk_test_1")
    """

    def __init__(self, caller: Callable[[], RpcCaller], namespace: bytes) -> None:
        self._gateway = Gateway(caller, namespace)

    async def set(self, name: str, value: str, *, description: str | None = None) -> SecretInfo:
        """Creates a secret, or replaces its value for runs that workers pick up later.

        Args:
            name: Up to 128 ASCII letters, digits, `_` and `-`, with single dots between them.
            value: Text of up to 64 KiB.
            description: Up to 1 KiB, not encrypted. Default: keep the current description.

        Returns:
            The secret's metadata, with its new `revision`.

        Raises:
            ValidationError: An argument is invalid.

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
        """Deletes a secret.

        Args:
            name: The secret's name.

        Returns:
            Whether the secret existed.

        Example:
            print(await client.secrets.delete("OLD_TOKEN"))  # False
        """
        return await _secrets.delete(self._gateway, name)

"""What the state machine says of its own rows is checked while tests run."""

from typing import TYPE_CHECKING

from cluster.state.overlay import Overlay
from tests.support.builds import IS_COMPILED

if TYPE_CHECKING:
    import pytest

    from cluster.state.store import Table


def check_inserts(patch: "pytest.MonkeyPatch") -> None:
    """An `Overlay` believes who inserts that there is no such row, and who calls `delete_known`
    that there is one: a wrong claim fails from now on.

    Looking at each time would cost what the claim spares. Compiled code would not notice it.
    """
    if IS_COMPILED:
        return
    insert, delete_known = Overlay.insert, Overlay.delete_known

    def checked(txn: Overlay, table: "Table", key: bytes, value: bytes) -> None:
        assert txn.get(table, key) is None, f"{table.name} {key.hex()} is there already"
        insert(txn, table, key, value)

    def checked_delete(txn: Overlay, table: "Table", key: bytes) -> None:
        assert txn.get(table, key) is not None, f"{table.name} {key.hex()} is not there"
        delete_known(txn, table, key)

    patch.setattr(Overlay, "insert", checked)
    patch.setattr(Overlay, "delete_known", checked_delete)

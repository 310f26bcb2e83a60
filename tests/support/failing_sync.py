"""A disk that loses writes of LMDB."""

from typing import Any

import lmdb


class FailingSync:
    """An environment whose first sync fails."""

    def __init__(self, env: Any) -> None:
        self._env = env
        self._failed = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._env, name)

    def sync(self, force: bool) -> None:
        if not self._failed:
            self._failed = True
            raise lmdb.Error("mdb_env_sync: Input/output error")
        self._env.sync(force)

"""uWSGI forks its workers without telling Python. If another thread holds or waits for the
interpreter's lock at that moment, the worker hangs. So Flo's threads must not run in the master."""

import os
import sys


def is_master() -> bool:
    """Without `--master`, true until the first process has become a worker."""
    server = sys.modules.get("uwsgi")
    if server is None or not hasattr(server, "worker_id"):
        return False
    return server.worker_id() == 0 and server.masterpid() in (0, os.getpid())


def is_master_without_threads() -> bool:
    """Such a master never releases that lock. It is the default before uWSGI 2.0.27."""
    return is_master() and not getattr(sys.modules["uwsgi"], "has_threads", False)

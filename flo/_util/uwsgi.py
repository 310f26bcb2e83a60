"""uWSGI forks its workers without telling Python. If another thread holds or waits for the
interpreter's lock at that moment, the worker hangs. So Flo's threads must not run in the master."""

import sys


def is_master() -> bool:
    worker_id = getattr(sys.modules.get("uwsgi"), "worker_id", None)
    return worker_id is not None and worker_id() == 0


def is_master_without_threads() -> bool:
    """Such a master never releases that lock. It is the default before uWSGI 2.0.27."""
    return is_master() and not getattr(sys.modules["uwsgi"], "has_threads", False)

"""Exits under gevent with a client that is open, closed or forgotten. Arguments: which of these,
and endpoints."""

from gevent import monkey

monkey.patch_all()

import atexit  # noqa: E402
import sys  # noqa: E402
import traceback  # noqa: E402

from gevent.hub import Hub  # noqa: E402

from flo.sync import FloClient  # noqa: E402

state, endpoints = sys.argv[1:]
destroy, destroyed = Hub.destroy, []


def destroy_slowly(hub, **options):
    monkey.get_original("time", "sleep")(0.05)
    destroy(hub, **options)
    destroyed.append(hub)


Hub.destroy = destroy_slowly


class LastCheck:
    """`atexit` frees it after all handlers, just before Python finalizes."""

    def __del__(self):
        stacks = map(traceback.walk_stack, sys._current_frames().values())
        running = {frame.f_code for stack in stacks for frame, _ in stack}
        assert running.isdisjoint({Hub.run.__code__, destroy_slowly.__code__}), "a hub is in use"
        if state == "open":
            clients[0].ping()
            clients[0].close()
        assert destroyed, "the client's thread still has its hub"
        sys.stdout.write("done\n")


@atexit.register
def last_handler():
    clients[0].ping()
    if state == "closed":
        clients[0].close()
    elif state == "forgotten":
        clients.clear()


clients = [FloClient(endpoints)]
clients[0].connect()
atexit.register(id, LastCheck())

"""One Sentinel client of Python in a loop: `sentinel_program.py CLIENT SETTINGS`.

The libraries are installed apart, and so imported by name. Each operation prints a line: its start
and end in seconds since the epoch, then "ok", "wrong", or the error.
"""

import asyncio
import json
import sys
import time
from collections.abc import Callable
from importlib import import_module
from typing import Any, TypeAlias

Options: TypeAlias = dict[str, Any]
Operation: TypeAlias = Callable[[int], bool]
"""Gets a rising number, and returns whether the responses were right."""

_PAUSE_S = 0.05


def _tls(given: Options) -> Options:
    return {"ssl": True, "ssl_ca_certs": given["ca"]} if given["ca"] else {}


def _for_sentinels(given: Options) -> Options:
    return {"password": given["key"], "socket_timeout": given["timeout_s"], **_tls(given)}


def _master(module: str, given: Options) -> Any:  # noqa: ANN401
    nodes = [tuple(each) for each in given["nodes"]]
    sentinel = import_module(module).Sentinel(nodes, sentinel_kwargs=_for_sentinels(given))
    return sentinel.master_for("mymaster", db=given["db"], password=given["key"], **_tls(given))


def _redis_py(given: Options) -> Operation:
    master = _master("redis", given)
    return lambda number: bool(master.incr("redis-py") >= number)


def _redis_py_asyncio(given: Options) -> Operation:
    master, loop = _master("redis.asyncio", given), asyncio.new_event_loop()
    return lambda number: bool(loop.run_until_complete(master.incr("asyncio")) >= number)


def _django_redis(given: Options) -> Operation:
    """It writes to the master, and reads from a replica."""
    options = {
        "CLIENT_CLASS": "django_redis.client.SentinelClient",
        "CONNECTION_FACTORY": "django_redis.pool.SentinelConnectionFactory",
        "SENTINELS": given["nodes"],
        "SENTINEL_KWARGS": _for_sentinels(given),
        "PASSWORD": given["key"],
    }
    if given["ca"]:
        secured = import_module("redis.sentinel").SentinelManagedSSLConnection
        pool = {"connection_class": secured, "ssl_ca_certs": given["ca"]}
        options["CONNECTION_POOL_KWARGS"] = pool
    default = {
        "BACKEND": "django_redis.cache.RedisCache",
        "LOCATION": f"redis://mymaster/{given['db']}",
        "OPTIONS": options,
    }
    import_module("django.conf").settings.configure(CACHES={"default": default})
    cache = import_module("django.core.cache").cache

    def set_and_get(number: int) -> bool:
        cache.set("django", number)
        return bool(cache.get("django") == number)

    return set_and_get


def _echo(number: int) -> int:
    return number


def _celery_task(given: Options) -> Any:  # noqa: ANN401
    password = f":{given['key']}@" if given["key"] else ""
    urls = [f"sentinel://{password}{host}:{port}/{given['db']}" for host, port in given["nodes"]]
    app = import_module("celery").Celery(broker=";".join(urls), backend=";".join(urls))
    options = {"master_name": "mymaster", "sentinel_kwargs": _for_sentinels(given)}
    app.conf.update(broker_transport_options=options, result_backend_transport_options=options)
    if given["ca"]:
        tls = {"ssl_ca_certs": given["ca"], "ssl_cert_reqs": "required"}
        app.conf.update(broker_use_ssl=tls, redis_backend_use_ssl=tls)
    return app.task(name="echo")(_echo)


def _celery(given: Options) -> Operation:
    task = _celery_task(given)
    return lambda number: bool(task.delay(number).get(timeout=given["timeout_s"]) == number)


_OPERATIONS = {
    "redis-py": _redis_py,
    "redis-py-asyncio": _redis_py_asyncio,
    "django-redis": _django_redis,
    "celery": _celery,
}


def main(client: str, given: Options) -> None:
    if client == "celery-worker":
        _celery_task(given).app.worker_main(["worker", "--concurrency=1"])
        return
    operation, number = _OPERATIONS[client](given), 1
    while True:
        began = time.time()
        try:
            outcome = "ok" if operation(number) else "wrong"
            number += 1
        except Exception as error:
            outcome = repr(error)
        print(began, time.time(), outcome, flush=True)
        time.sleep(_PAUSE_S)


if __name__ == "__main__":
    main(sys.argv[1], json.loads(sys.argv[2]))

"""Libraries that keep their data in Redis, each with its default settings.

`write` does one round of ordinary work, and returns a function that checks its lasting effect.
`clear` removes the library's data.
"""

import asyncio
import threading

import aiocache
import arq
import cachelib
import django
import flask
import flask_session
import redis
from arq.connections import RedisSettings
from django.conf import settings
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import cache

HOST = "127.0.0.1"
TTL_S = 600


def libraries(port, prefix, failed):
    """All of them by name. `failed` gets the name and the error when a background task fails."""
    backend = {
        "BACKEND": "django.core.cache.backends.redis.RedisCache",
        "LOCATION": f"redis://{HOST}:{port}",
        "KEY_PREFIX": prefix,
    }
    settings.configure(SECRET_KEY="test", CACHES={"default": backend})
    django.setup()
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()

    def wait(coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, loop).result()

    return {
        "django-sessions": DjangoSessions(),
        "flask-session": FlaskSession(port),
        "cachelib": Cachelib(port, f"{prefix}:cachelib:"),
        "aiocache": Aiocache(port, f"{prefix}:aiocache", wait),
        "arq": Arq(port, f"{prefix}:arq", wait, failed),
        # The last one, since it clears the whole database.
        "django-cache": DjangoCache(),
    }


class DjangoCache:
    def write(self, n):
        assert cache.add(f"count{n}", n, TTL_S)
        assert not cache.add(f"count{n}", -1)
        assert cache.incr(f"count{n}", 5) == n + 5
        assert cache.set_many({f"page{n}": {"n": n}, f"old{n}": "x"}, TTL_S) == []
        assert cache.touch(f"page{n}", None)
        assert cache.delete(f"old{n}")
        kept = {f"count{n}": n + 5, f"page{n}": {"n": n}}
        return lambda: cache.get_many([*kept, f"old{n}"]) == kept

    def clear(self):
        assert cache.clear()


class DjangoSessions:
    def __init__(self):
        self.keys = []

    def write(self, n):
        session = SessionStore()
        session["cart"] = [n]
        session.save()
        anonymous = session.session_key
        session.cycle_key()
        session["user"] = n
        session.save()
        key = session.session_key
        self.keys.append(key)
        kept = {"cart": [n], "user": n}
        return lambda: SessionStore(key).load() == kept and not session.exists(anonymous)

    def clear(self):
        for key in self.keys:
            SessionStore(key).flush()


class FlaskSession:
    def __init__(self, port):
        self.browsers = []
        self.app = app = flask.Flask(__name__)
        app.config.update(TESTING=True, SESSION_TYPE="redis", SESSION_REDIS=redis.Redis(HOST, port))
        flask_session.Session(app)

        @app.route("/cart", methods=["GET", "POST", "DELETE"])
        def cart():
            if flask.request.method == "POST":
                flask.session["cart"] = [*flask.session.get("cart", []), flask.request.json]
            elif flask.request.method == "DELETE":
                flask.session.clear()
            return flask.session.get("cart", [])

    def write(self, n):
        browser = self.app.test_client()
        assert browser.post("/cart", json=n).json == [n]
        assert browser.post("/cart", json="tea").json == [n, "tea"]
        self.browsers.append(browser)
        # The browser drops its cookie when the session is cleared.
        cookie = {"Cookie": f"session={browser.get_cookie('session').value}"}
        other = self.app.test_client(use_cookies=False)
        return lambda: other.get("/cart", headers=cookie).json == [n, "tea"]

    def clear(self):
        for browser in self.browsers:
            browser.delete("/cart")


class Cachelib:
    def __init__(self, port, prefix):
        self.cache = cachelib.RedisCache(HOST, port, key_prefix=prefix, default_timeout=TTL_S)

    def write(self, n):
        keys = first, page, old, count = [f"{name}{n}" for name in ("first", "page", "old", "n")]
        assert self.cache.add(first, "one")
        assert not self.cache.add(first, "two")
        assert self.cache.set_many({page: {"n": n}, old: "x"}) == [page, old]
        assert self.cache.inc(count, 3) == 3
        assert self.cache.has(old)
        assert self.cache.delete(old)
        return lambda: self.cache.get_many(*keys) == ["one", {"n": n}, None, 3]

    def clear(self):
        assert self.cache.clear()


class Aiocache:
    def __init__(self, port, namespace, wait):
        self.cache = aiocache.RedisCache(endpoint=HOST, port=port, namespace=namespace)
        self.wait = wait

    def write(self, n):
        keys = first, page, old, count = [f"{name}{n}" for name in ("first", "page", "old", "n")]
        assert self.wait(self.cache.add(first, "one", ttl=TTL_S))
        assert self.wait(self.cache.multi_set([(page, {"n": n}), (old, "x")], ttl=TTL_S))
        assert self.wait(self.cache.increment(count, 3)) == 3
        assert self.wait(self.cache.expire(count, TTL_S))
        assert self.wait(self.cache.exists(old))
        assert self.wait(self.cache.delete(old)) == 1
        return lambda: self.wait(self.cache.multi_get(keys)) == ["one", {"n": n}, None, 3]

    def clear(self):
        assert self.wait(self.cache.clear(namespace=self.cache.namespace))


async def square(context, n):
    if n % 3 == 0 and context["job_try"] == 1:
        raise arq.Retry(defer=0.01)
    return n * n


class Arq:
    def __init__(self, port, queue, wait, failed):
        self.queue, self.wait, self.failed = queue, wait, failed
        self.settings = RedisSettings(HOST, port)
        self.ids = []
        wait(self.start())

    async def start(self):
        self.pool = await arq.create_pool(self.settings, default_queue_name=self.queue)
        self.workers = [asyncio.create_task(self.supervise()) for _ in range(2)]

    async def supervise(self):
        """A worker of arq ends when it loses its connection, and has to be started again."""
        while True:
            # An interrupted job is taken again 10 seconds after its timeout, by default 300.
            worker = arq.Worker(
                [square],
                queue_name=self.queue,
                redis_settings=self.settings,
                handle_signals=False,
                job_timeout=2,
            )
            try:
                await worker.async_run()
            except Exception as error:
                self.failed("arq", error)
            await asyncio.sleep(0.1)

    def write(self, n):
        name = f"{self.queue}:{n}"
        job = self.wait(self.pool.enqueue_job("square", n, _job_id=name, _defer_by=n % 2 / 10))
        if job is None:
            # redis-py reports a connection that is lost during WATCH as a conflict.
            raise ConnectionError("arq took a new job for a duplicate")
        assert self.wait(self.pool.enqueue_job("square", -1, _job_id=name)) is None
        self.ids.append(name)

        def check():
            try:
                return self.wait(job.result(timeout=60, poll_delay=0.1)) == n * n
            except arq.jobs.ResultNotFound:
                return False

        return check

    def clear(self):
        assert {each.job_id for each in self.wait(self.pool.all_job_results())} >= set(self.ids)
        self.wait(self.pool.delete(*(arq.constants.result_key_prefix + each for each in self.ids)))

"""limits. In each round two rivals at different nodes together ask for more than is allowed."""

from limits import RateLimitItemPerDay, storage, strategies
from programs.redis_apps.common import PATIENT, URLS, together

ALLOWED = 5
ASKED_BY_EACH = 4
LIMIT = RateLimitItemPerDay(ALLOWED)

storages = [storage.storage_from_string(url, **PATIENT) for url in URLS]


def rounds_of(strategy):
    limiters = [strategy(each) for each in storages]

    def one_round(user):
        def ask(limiter):
            return sum(limiter.hit(LIMIT, user) for _ in range(ASKED_BY_EACH))

        admitted = sum(together(ask, limiters))
        assert admitted <= ALLOWED
        if admitted < ALLOWED:
            raise RuntimeError("a hit was counted twice")
        assert limiters[0].get_window_stats(LIMIT, user).remaining == 0

    return one_round


ROUNDS = {
    "limits-fixed": rounds_of(strategies.FixedWindowRateLimiter),
    "limits-moving": rounds_of(strategies.MovingWindowRateLimiter),
    "limits-sliding": rounds_of(strategies.SlidingWindowCounterRateLimiter),
}

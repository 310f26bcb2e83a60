"""How all workers start and stop."""

from flo._worker.base import BaseWorker


async def test_a_stop_while_the_crew_is_made_is_not_lost():
    ran = []

    class FakeWorkerLoop:
        async def run(self):
            ran.append(self)

    class Worker(BaseWorker):
        def _new_worker_loop(self):
            self.stop()
            return FakeWorkerLoop()

    await Worker().start()
    assert not ran

"""The blocking twins of workers. Not generated: signals need the main thread."""

import signal
from typing import Generic, Self, TypeVar

from flo import worker
from flo._util.signals import listening, watching
from flo.functions.worker import FunctionWorker as AsyncFunctionWorker
from flo.sync._runner import Runner

_W = TypeVar("_W", bound=worker.BaseWorker)


class _Worker(Generic[_W]):
    def __init__(self, wrapped: _W, runner: Runner) -> None:
        self._wrapped = wrapped
        self._runner = runner
        self._pinned = runner.pinned()

    def run(self) -> None:
        """Runs the worker until `stop` is called or, in the main thread, SIGTERM or Ctrl-C.

        Example:
            worker = client.new_worker(app)
            worker.stop()  # or a signal, later
            worker.run()
        """
        # A signal may come while the client connects, before the worker listens.
        with listening(self.stop), watching(signal.SIGTERM, signal.SIGINT):
            self._pinned.run(self._wrapped.run())

    def start(self) -> None:
        """Runs the worker until `stop` is called, then waits for the work in progress.

        Example:
            worker = client.new_worker(app)
            worker.stop()  # or later, in another thread
            worker.start()
        """
        self._pinned.run(self._wrapped.start())

    def stop(self) -> None:
        """Asks the worker to stop fetching work, without waiting. Any thread may call it.

        Example:
            client.new_worker(app).stop()
        """
        self._wrapped.stop()

    def close(self) -> None:
        """Stops the worker, and waits until `start` has returned.

        Example:
            client.new_worker(app).close()
        """
        self._pinned.run(self._wrapped.close())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class FunctionWorker(_Worker[AsyncFunctionWorker]):
    """A worker for the functions of an app, from `client.new_worker`.

    Example:
        with client.new_worker(app) as worker:
            print(worker.id)
    """

    @property
    def id(self) -> str:
        """The worker's name in listings."""
        return self._wrapped.id

    def announce(self) -> None:
        """Registers the app's functions, projections, triggers and schedules in the cluster.

        Starting the worker does this too. Call it first to ensure that the next event starts runs.

        Example:
            client.new_worker(app).announce()
        """
        self._runner.run(self._wrapped.announce())


class QueueWorker(_Worker[worker.QueueWorker]):
    """A worker that handles a queue's messages, from `client.new_queue_worker`.

    Example:
        client.queue.enqueue("mail", "to Ada")
        worker = client.new_queue_worker(queue="mail", handler=lambda ctx: worker.stop())
        worker.run()
    """


class StreamWorker(_Worker[worker.StreamWorker]):
    """A worker that handles stream records, from `client.new_stream_worker`.

    Example:
        client.stream.append("log", "created")
        worker = client.new_stream_worker(stream="log", group="g", handler=lambda _: worker.stop())
        worker.run()
    """

"""Typed jobs: bad input is refused at once, and a failed attempt is retried.

Prints:

    send_mail input validation failed: to: expected str, got int 7
    send_mail failed: the mail server is busy
    sent 'Welcome' to ada@example.com
"""

import asyncio
import logging
import sys
from dataclasses import dataclass

from flo import FloClient
from flo.jobs import (
    Backoff,
    Defaults,
    FlowliValidationError,
    Hooks,
    create_runner,
    define_jobs,
    flo_driver,
    job,
)


@dataclass
class Mail:
    to: str
    subject: str = "Welcome"


class Mailer:
    is_busy = True

    def send(self, mail: Mail) -> None:
        if self.is_busy:
            self.is_busy = False
            raise ConnectionError("the mail server is busy")
        print(f"sent {mail.subject!r} to {mail.to}")


@job("send_mail", defaults=Defaults(max_attempts=3, backoff=Backoff("exponential", 100)))
def send_mail(mail: Mail, ctx: Mailer) -> None:
    ctx.send(mail)


async def main(endpoints: str = "localhost:9000,localhost:9001,localhost:9002") -> None:
    logging.getLogger("flo").setLevel(logging.ERROR)  # The hook below reports failures.
    async with FloClient(endpoints) as client:
        driver = flo_driver(client, prefix="example-jobs")
        flowli = define_jobs([send_mail], context=Mailer(), driver=driver)
        try:
            await flowli.send_mail.enqueue({"to": 7})
        except FlowliValidationError as error:
            print(error)
        await flowli.send_mail.enqueue(Mail("ada@example.com"))

        hooks = Hooks(
            on_job_failed=lambda _id, name, error: print(f"{name} failed: {error.message}"),
            on_job_completed=lambda _id, _name: runner.stop(),
        )
        runner = create_runner(flowli, poll_interval_ms=50, hooks=hooks)
        await runner.run()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))

"""A Taskiq worker and its caller. Every other task waits four minutes in a delay queue, which has no TTL of its own."""

import asyncio
import itertools
import os
import select
import sys

from taskiq.api import run_receiver_task
from taskiq_aio_pika import AioPikaBroker, Queue

broker = AioPikaBroker(
    os.environ["APP_BROKER"], task_queues=[Queue(routing_key="taskiq")], delay_queue=Queue(name="taskiq.delay")
)


@broker.task
async def remind() -> None:
    await asyncio.sleep(0.02)


async def main() -> None:
    broker.is_worker_process = True
    await broker.startup()
    worker = asyncio.create_task(run_receiver_task(broker))
    for number in itertools.count():
        await remind.kicker().with_labels(**({"delay": 240} if number % 2 else {})).kiq()
        await asyncio.sleep(1)
        if worker.done() or select.select([sys.stdin], [], [], 0)[0]:
            break


if __name__ == "__main__":
    asyncio.run(main())

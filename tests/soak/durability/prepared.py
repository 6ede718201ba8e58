"""Creates the tables and brokers in a child process, so that the parent opens no connection."""

import multiprocessing
from multiprocessing.connection import Connection

from django.core.management import call_command

from tests.soak.durability import figures
from tests.support.rabbitmq.brokers import TestBroker


def prepare_brokers(real: TestBroker | None) -> tuple[int, int | None]:
    """Run migrations, and return the IDs of the simulated broker and the real one."""
    context = multiprocessing.get_context("fork")
    reading, writing = context.Pipe(duplex=False)
    process = context.Process(target=_create_brokers, args=(real, writing))
    process.start()
    writing.close()
    reply: tuple[int, int | None] = reading.recv()
    process.join()
    return reply


def _create_brokers(real: TestBroker | None, writing: Connection) -> None:
    from brokers.registry import slots
    from tests.support.builders import make_broker

    call_command("migrate", verbosity=0, interactive=False)
    simulated = make_broker("simulated")
    names = [slots.ObjectName("/", f"queue-{number}") for number in range(figures.OBJECTS)]
    slots.assign_object_ids(simulated, "queue", names, figures.START_MS)
    real_id = None
    if real is not None:
        real_id = make_broker(
            "real",
            management_url=real.management,
            username=real.username,
            password=real.password,
        ).id
    writing.send((simulated.id, real_id))

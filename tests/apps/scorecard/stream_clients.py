"""Consumers that use the stream protocol."""

import asyncio
import math
from collections.abc import Callable

from rstream import Consumer, ConsumerOffsetSpecification, MessageContext, OffsetType

from tests.apps.scorecard.application import STREAM, Application


def read_stream(
    app: Application,
    stream: str,
    work_s: Callable[[], float] = lambda: 0,
    *,
    name: str = "",
    at: float = -math.inf,
    until: float = math.inf,
    from_first: bool = False,
) -> None:
    """Spend `work_s()` seconds on each message. A consumer with a name stores every tenth offset."""

    async def handle(_body: bytes, context: MessageContext) -> None:
        await asyncio.sleep(work_s())
        if name and context.offset % 10 == 0 and app.now < until:
            await context.consumer.store_offset(stream, name, context.offset)

    async def run() -> None:
        consumer = Consumer(
            "127.0.0.1",
            app.environment.cluster.nodes[0].stream_port,
            vhost=app.vhost,
            username=app.user,
            password=app.environment.broker.password,
            connection_name=f"{app.name}-reader",
        )
        async with consumer:
            offset = ConsumerOffsetSpecification(OffsetType.FIRST if from_first else OffsetType.NEXT)
            properties = {"name": name} if name else {}
            await consumer.subscribe(stream, handle, offset_specification=offset, properties=properties)
            await asyncio.sleep(until - app.now)

    app.spawn(lambda: asyncio.run(run()), at)


def declare_super_stream(app: Application, partitions: int) -> list[str]:
    """Declare a super stream with the team's name. Its routing keys are "0", "1" and so on."""
    streams = [app.declare_unbound(f"{app.name}-{number}", STREAM) for number in range(partitions)]
    with app.open_channel() as channel:
        channel.exchange_declare(app.name, "direct", durable=True, arguments={"x-super-stream": True})
        for number, stream in enumerate(streams):
            channel.queue_bind(stream, app.name, str(number), {"x-stream-partition-order": number})
    return streams

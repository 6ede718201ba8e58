"""Runs a slowdown's publisher and consumers."""

import math
from functools import partial
from pathlib import Path

from pika.adapters.blocking_connection import BlockingChannel

from tests.apps.scorecard.application import PERSISTENT, Application, Delivery
from tests.apps.scorecard.workload import Setup, Workload
from tests.apps.slowdowns.cases import SLOWDOWNS, Arrivals, Phase, Slowdown, Style

RECORDINGS = Path(__file__).with_name("recordings")
SETUP = Setup("slowdowns", is_production=False, warm_up_s=0)
FAULT_S = 150
# Every team has been notified by then.
NOTIFIED_S = FAULT_S + 360


class Service:
    """One slowdown. Its team's name gives no hint of the cause."""

    def __init__(self, number: int, case: Slowdown) -> None:
        self.case = case
        self.workload = Workload(case.name, f"team{number:02}", self._start, SETUP, fault_s=FAULT_S)
        self.queue = f"{self.workload.team}.work"

    def scale_to(self, consumers: int) -> None:
        for _ in range(consumers - self.case.after.consumers):
            self._app.spawn(partial(self._consume, self.case.after.prefetch))

    @property
    def _phase(self) -> Phase:
        return self.case.after if self._app.is_broken or self.case.before is None else self.case.before

    def _start(self, app: Application) -> None:
        self._app = app
        before, after = self.case.before, self.case.after
        if before is None:
            app.sleep_until(FAULT_S)
        app.declare(
            arguments={"x-queue-type": self.case.queue_type, "x-single-active-consumer": self.case.single_active}
        )
        # A consumer needs a restart to change its prefetch count.
        kept = min(before.consumers, after.consumers) if before and before.prefetch == after.prefetch else 0
        for number in range(before.consumers if before else 0):
            app.spawn(partial(self._consume, before.prefetch, math.inf if number < kept else FAULT_S))
        for _ in range(after.consumers - kept):
            app.spawn(partial(self._consume, after.prefetch), FAULT_S)
        app.spawn(self._publish)

    def _publish(self) -> None:
        app = self._app
        with app.open_channel("web") as channel:
            due_s = app.now
            while True:
                count, pause_s = self._plan_publishing(self._phase.rate)
                for _ in range(count):
                    channel.basic_publish(app.name, self.queue, b"ok", PERSISTENT)
                due_s += pause_s
                channel.connection.sleep(max(0, due_s - app.now))

    def _plan_publishing(self, rate: float) -> tuple[int, float]:
        """Return how many messages to publish, and how long to wait afterward."""
        random = self._app.random
        match self.case.arrivals:
            case Arrivals.JITTERED:
                return 1, random.uniform(0.5, 1.5) / rate
            case Arrivals.POISSON:
                return 1, random.expovariate(rate)
            case Arrivals.CLOCKWORK:
                return 1, 1 / rate
            case Arrivals.BURSTS:
                return round(rate) + random.randint(-1, 1), 1

    def _consume(self, prefetch: int, until: float = math.inf) -> None:
        if self.case.style in {Style.SEQUENTIAL, Style.UNEVEN}:
            self._app.run_consumer(self.queue, self._handle, prefetch=prefetch, until=until)
            return
        with self._app.open_channel("worker") as channel:
            channel.basic_qos(prefetch_count=prefetch)
            consume = self._consume_in_batches if self.case.style is Style.BATCH else self._consume_in_parallel
            consume(channel, until)

    def _handle(self, delivery: Delivery) -> None:
        phase, random = self._phase, self._app.random
        work_s = random.expovariate(1 / phase.work_s) if self.case.style is Style.UNEVEN else phase.work_s
        if random.random() < phase.requeued:
            delivery.requeue(work_s)
        else:
            delivery.ack(work_s)

    def _consume_in_parallel(self, channel: BlockingChannel, until: float) -> None:
        def start_work(_channel, method, *_) -> None:
            channel.connection.call_later(self._phase.work_s, partial(channel.basic_ack, method.delivery_tag))

        channel.basic_consume(self.queue, start_work)
        while self._app.now < until:
            channel.connection.sleep(1)

    def _consume_in_batches(self, channel: BlockingChannel, until: float) -> None:
        tags: list[int] = []
        channel.basic_consume(self.queue, lambda _channel, method, *_: tags.append(method.delivery_tag))
        while self._app.now < until:
            channel.connection.sleep(self._phase.work_s)
            if tags:
                channel.basic_ack(tags[-1], multiple=True)
                tags.clear()


def build_services() -> list[Service]:
    return [Service(number, case) for number, case in enumerate(SLOWDOWNS, 1)]

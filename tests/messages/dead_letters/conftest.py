"""Fixtures for a broker whose snapshots contain dead-letter queues."""

import time

import pytest

from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.dead_letters.problems import Code, DeadLetterProblem
from brokers.rabbitmq.dead_letters.routes import Reason
from brokers.registry.details import QueueDetail, VhostDetail
from brokers.registry.models import Broker
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, snapshot_queue

DAY_S = 86_400


def build_dead_letter_queue(
    vhost: str, name: str, of: tuple[str, ...], *, faults: tuple[DeadLetterProblem, ...] = (), **figures: float
) -> SnapshotObject:
    detail = QueueDetail(
        type="quorum",
        durable=True,
        dead_letters_of=of,
        dead_letter_sources=len(of),
        dead_letter_reasons=(Reason.REJECTED, Reason.EXPIRED) if of else (),
        dead_letter_faults=faults,
        named_like_dlq=not of,
    )
    return snapshot_queue(vhost, name, detail=detail, **{"unacked": 0.0, "consumers": 0.0, **figures})


def build_misrouted_queue(vhost: str, name: str, fault: DeadLetterProblem, policy: str | None = None) -> SnapshotObject:
    """Return a work queue that loses its dead letters."""
    return snapshot_queue(
        vhost, name, detail=QueueDetail(type="classic", policy=policy, dead_letter_faults=(fault,)), ready=0
    )


def fill(broker: Broker, *, minutes: int = 3) -> None:
    """Write snapshots for the last few minutes. `orders.dlq` grows by 12 a minute and ends at 100."""
    now_ms = time.time_ns() // 1_000_000
    missing = DeadLetterProblem(Code.NO_EXCHANGE, exchange="mail.dead")
    for ago_s in range(minutes * 60, -1, -10):
        queues = [
            build_dead_letter_queue(
                "shop", "orders.dlq", ("orders", "parcels"), ready=99 - ago_s / 5, unacked=1, time_lag=600
            ),
            build_dead_letter_queue("shop", "old.graves", ("old",), ready=7, time_lag=8 * DAY_S, lag_source=3),
            build_dead_letter_queue("shop", "empty.dlq", ("empty",), ready=0, time_lag=0),
            build_dead_letter_queue("secret", "veiled.dead", (), ready=5, time_lag=60),
            build_misrouted_queue("shop", "mail.one", missing, "mail"),
            build_misrouted_queue("shop", "mail.two", missing, "mail"),
            build_misrouted_queue(
                "secret", "veiled.work", DeadLetterProblem(Code.NO_ROUTE, exchange="dlx", key="veiled.key")
            ),
            snapshot_queue("shop", "orders", ready=3, unacked=0, consumers=1),
        ]
        vhosts = [
            SnapshotObject("", name, {"ready": 1, "unacked": 0}, VhostDetail(readable=True))
            for name in ("shop", "secret")
        ]
        whole = {"ready": 114, "unacked": 1, "queues": len(queues)}
        append_snapshot(
            broker,
            {Kind.QUEUE: queues, Kind.VHOST: vhosts},
            whole=whole,
            at_ms=now_ms - ago_s * 1000,
            cadence_ms=10_000,
        )


@pytest.fixture
def shop() -> Broker:
    """The broker, polled for three minutes."""
    broker = make_broker("shop")
    fill(broker)
    return broker

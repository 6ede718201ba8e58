"""Tests that misbehaving brokers don't delay the polls of other brokers."""

import ssl
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
from django.db import connection

from brokers.core.clock import now_ms
from brokers.jobs.periodic.runner import run_task
from brokers.metrics.series.models import Snapshot
from brokers.polling import claims, tasks
from brokers.polling.claims import Claim, PollType
from brokers.polling.models import PollState
from brokers.polling.state import UNREACHABLE_FAILURES
from brokers.rabbitmq.http.session import Limits
from brokers.registry import connections
from brokers.registry.models import Broker
from dashboard.schedule import DEFINITIONS, POLL
from tests.support.builders import make_broker
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.servers.certificates import make_certificate, make_server_context
from tests.support.simulated.misbehaving import (
    Behaviour,
    flood_without_length,
    misbehaving_server,
    never_respond,
    respond_with,
    route_by_path,
)
from tests.support.waiting import scale_timeout

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

# As many threads as a worker has.
THREADS = 16


class Worker:
    """An in-process dispatcher and worker that runs Celery tasks in a thread pool."""

    def __init__(self) -> None:
        self.pool = ThreadPoolExecutor(THREADS)
        self.sent: list[tuple[PollType, int]] = []
        self.work: list[Future[None]] = []

    def send(self, claimed: Claim) -> None:
        self.sent.append((claimed.poll_type, claimed.broker_id))
        self.work.append(self.pool.submit(self._run_task, claimed))

    @staticmethod
    def _run_task(claimed: Claim) -> None:
        try:
            run_task(POLL if claimed.poll_type is PollType.METRICS else DEFINITIONS, claimed.broker_id, claimed.token)
        finally:
            connection.close()

    def end(self) -> None:
        """Wait for running tasks and re-raise their exceptions."""
        self.pool.shutdown(wait=True)
        for done in self.work:
            done.result()


@pytest.fixture
def worker(monkeypatch: pytest.MonkeyPatch) -> Iterator[Worker]:
    made = Worker()
    monkeypatch.setattr(tasks, "_enqueue_task", made.send)
    yield made
    made.end()


def make_due_now(broker: Broker) -> Broker:
    PollState.objects.filter(broker=broker).update(next_due_ms=0)
    return broker


def test_misbehaving_brokers_do_not_delay_healthy_ones(any_broker: TestBroker, worker: Worker, tmp_path: Path) -> None:
    authority = make_certificate("authority", authority=True)
    yesterday = make_certificate("broker", "127.0.0.1", signed_by=authority, days=(-9, -1))
    expired = make_server_context(tmp_path, yesterday)
    bad: dict[str, tuple[Behaviour, ssl.SSLContext | None, str]] = {
        **{f"silent-{number}": (never_respond, None, "did not finish responding") for number in range(6)},
        "html": (respond_with("<html><title>Login</title></html>", content_type="text/html"), None, "HTML page"),
        "broken": (respond_with("oops", 500), None, "HTTP 500"),
        "huge": (flood_without_length(200 * 1024 * 1024), None, "The limit is"),
        "expired": (respond_with({}), expired, "expired"),
    }
    with ExitStack() as servers:
        for name, (behaviour, tls, _) in bad.items():
            there = servers.enter_context(misbehaving_server(behaviour, tls=tls))
            make_due_now(make_broker(name, management_url=there.url, cadence_s=1, ca_pem=authority.cert_pem))
        healthy = [
            make_due_now(
                make_broker(
                    f"healthy-{number}",
                    management_url=any_broker.management,
                    username=any_broker.username,
                    password=any_broker.password,
                    cadence_s=1,
                )
            )
            for number in range(9)
        ]
        # Run sequentially, five rounds of the unresponsive brokers alone would take 105 s.
        end = time.monotonic() + scale_timeout(100)
        said: dict[str, set[str]] = {name: set() for name in bad}
        while (
            PollState.objects.filter(broker__name__in=bad, failures__gte=2).count() < len(bad)
            or min(Snapshot.objects.filter(broker_id=broker.id).count() for broker in healthy) < 5
            # On a busy machine, a request can time out before it shows its own fault.
            or not all(any(says in detail for detail in said[name]) for name, (_, _, says) in bad.items())
        ):
            tasks.dispatch()
            for state in PollState.objects.filter(broker__name__in=bad).select_related("broker"):
                said[state.broker.name].add(state.error_detail)
            assert time.monotonic() < end, (said, list(PollState.objects.values_list("broker__name", "failures")))
            time.sleep(0.1)
        worker.end()
    # One answer may be late on a busy machine.
    assert not PollState.objects.filter(broker__in=healthy, failures__gte=UNREACHABLE_FAILURES).exists()
    assert not Snapshot.objects.exclude(broker__in=healthy).exists()


def test_concurrent_definition_reads_are_limited(worker: Worker, monkeypatch: pytest.MonkeyPatch) -> None:
    # Keep definition reads from timing out, however long the polls take.
    monkeypatch.setattr(connections, "LIST_LIMITS", Limits(connect=2.5, read=58.0, total=59.0))

    # Polls succeed, but the queue list for definitions (without statistics) hangs.
    def hang_on_definitions(talk: object, request: object) -> None:
        (never_respond if "disable_stats" in request.path else respond_with([]))(talk, request)  # type: ignore[attr-defined, arg-type]

    queues = {
        "/api/queues": hang_on_definitions,
        "/api/overview": respond_with({"rabbitmq_version": "4.0.5", "queue_totals": {}}),
    }
    lists = {f"/api/{name}": respond_with([]) for name in ("nodes", "vhosts", "exchanges", "policies", "bindings")}
    with misbehaving_server(route_by_path({**queues, **lists})) as there:
        rows = [
            make_due_now(make_broker(f"slow-{number}", management_url=there.url, cadence_s=1)) for number in range(7)
        ]
        end = time.monotonic() + scale_timeout(60)

        def count_fewest_polls() -> int:
            return min(Snapshot.objects.filter(broker_id=row.id).count() for row in rows)

        while [poll_type for poll_type, _ in worker.sent].count(
            PollType.DEFINITIONS
        ) < claims.READINGS_AT_ONCE or count_fewest_polls() < 4:
            tasks.dispatch()
            assert time.monotonic() < end, worker.sent
            time.sleep(0.1)
        under_way = PollState.objects.filter(definitions_claimed_until_ms__gt=now_ms()).count()
        assert under_way == claims.READINGS_AT_ONCE
        assert [poll_type for poll_type, _ in worker.sent].count(PollType.DEFINITIONS) == claims.READINGS_AT_ONCE

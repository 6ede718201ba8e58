"""Tests that a slow broker gets no more expensive requests, and that one slow request spares the rest."""

import math
import time
from typing import Any

import pytest

from brokers.core.clock import now_ms
from brokers.metrics.series.metrics import Kind
from brokers.polling import claims, poll
from brokers.polling.fetching import prometheus_discovery, scrape
from brokers.polling.fetching.capability_cache import PATIENCE
from brokers.polling.models import PollState
from brokers.polling.pacing import last_readings
from brokers.polling.pacing.poll_schedule import Tier
from brokers.polling.responses.costs import decode_costs
from brokers.rabbitmq.http.session import Limits
from brokers.registry import connections
from brokers.registry.models import Broker
from tests.brokers.polling.conftest import Poll, load_latest_snapshot, register
from tests.support.builders import make_broker
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.servers.prometheus_proxy import run_prometheus_proxy
from tests.support.simulated.misbehaving import (
    Behaviour,
    Request,
    ServerConnection,
    build_response_head,
    misbehaving_server,
    never_respond,
    reset_connection,
    respond_with,
    route_by_path,
)
from tests.support.warren.polls import fetch_and_store

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture
def hasty(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten request deadlines from four seconds to about half a second."""
    limits = Limits(connect=0.5, read=0.6, total=0.7)
    monkeypatch.setattr(prometheus_discovery, "LIMITS", limits)
    monkeypatch.setattr(connections, "POLL_LIMITS", limits)
    monkeypatch.setattr(scrape, "POLL_DEADLINE_S", 1.0)


def poll_once(row: Broker) -> PollState:
    """Poll now, fetching only the tiers that are due."""
    claims.list_broker_ids_due_for_poll(0)
    PollState.objects.filter(broker=row).update(next_due_ms=0)
    claimed = claims.claim_poll(row.id, now_ms())
    assert claimed is not None
    fetch_and_store(row.id, claimed.token)
    return PollState.objects.get(broker=row)


def make_all_tiers_due(row: Broker) -> None:
    claims.list_broker_ids_due_for_poll(0)
    PollState.objects.filter(broker=row).update(pace=b"")


def list_queue_requests(state: PollState) -> list[str]:
    return [call.what for call in decode_costs(state.measures).calls if call.what.startswith("/api/queues")]


@pytest.mark.usefixtures("hasty")
def test_slow_prometheus_is_abandoned_after_several_polls(broker: TestBroker) -> None:
    if broker.release < (4, 0):
        pytest.skip("An older broker is asked for its list of queues in any case.")
    with run_prometheus_proxy(broker.prometheus) as proxy:
        row = register(broker, prometheus=(proxy.url,))
        for _ in range(20):
            state = poll_once(row)
            if not state.failures:  # a busy machine may be slow by itself
                break
        assert state.failures == 0
        proxy.delay_s = 2.0
        for number in range(1, PATIENCE + 2):
            state = poll_once(row)
            assert (state.failures, state.error_kind, list_queue_requests(state)) == (number, "too_slow", [])
        # Prometheus stayed slow, so polling falls back to the expensive queue list.
        for _ in range(3):
            state = poll_once(row)
            if not state.failures:
                break
        assert (state.failures, bool(list_queue_requests(state))) == (0, True)
        assert "did not finish responding" in " ".join(decode_costs(state.measures).plan)
        proxy.delay_s = 0.0
        for _ in range(20):
            PollState.objects.filter(broker=row).update(capabilities_ms=0)
            state = poll_once(row)
            if not state.failures and not list_queue_requests(state):
                break
        assert (state.failures, list_queue_requests(state)) == (0, [])


@pytest.mark.usefixtures("hasty")
@pytest.mark.parametrize("behaviour", [never_respond, respond_with("", 503), reset_connection])
def test_prometheus_error_fails_the_poll_instead_of_falling_back(behaviour: Behaviour) -> None:
    with misbehaving_server(behaviour) as prometheus:
        listener = {"node": "a@127.0.0.1", "ip_address": "127.0.0.1", "port": prometheus.port}
        overview = {"rabbitmq_version": "4.0.5", "listeners": [{**listener, "protocol": "http/prometheus"}]}
        with misbehaving_server(route_by_path({"/api/overview": respond_with(overview)})) as management:
            state = poll_once(make_broker(management_url=management.url))
            assert state.failures == 1
            assert not any(path.startswith("/api/queues") for path in management.paths)


@pytest.mark.slow
def test_slow_capability_check_does_not_fail_the_poll(monkeypatch: pytest.MonkeyPatch) -> None:
    """The check takes longer than an unextended claim lasts."""
    monkeypatch.setitem(claims._SPAN_MS, claims.PollType.METRICS, 1500)

    def add_delay(answer: Behaviour) -> Behaviour:
        def respond_late(talk: ServerConnection, request: Request) -> None:
            time.sleep(1.0)
            answer(talk, request)

        return respond_late

    paths = {
        "/api/overview": add_delay(respond_with({"rabbitmq_version": "4.0.5"})),
        "/api/nodes": add_delay(respond_with([])),
    }
    with misbehaving_server(
        route_by_path({**paths, "/api/queues": respond_with([]), "/api/exchanges": respond_with([])})
    ) as management:
        row = make_broker(management_url=management.url)
        state = poll_once(row)
        assert (state.last_ok_ms is not None, state.failures) == (True, 0)


@pytest.mark.parametrize("behaviour", [respond_with("", 404), respond_with("<html>", content_type="text/html")])
def test_management_api_is_used_immediately_if_prometheus_is_missing(behaviour: Behaviour) -> None:
    with misbehaving_server(behaviour) as prometheus:
        paths = {"/api/overview": respond_with({"rabbitmq_version": "4.0.5"}), "/api/queues": respond_with([])}
        with misbehaving_server(route_by_path(paths)) as management:
            state = poll_once(make_broker(management_url=management.url, prometheus_urls=prometheus.url))
            assert state.failures == 0
            assert list_queue_requests(state)


@pytest.mark.slow
@pytest.mark.usefixtures("hasty")
@pytest.mark.parametrize("family", ["queue_delivery_metrics", "queue_coarse_metrics"])
def test_counter_timeout_does_not_fail_the_poll(
    any_broker: TestBroker, family: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Depth that does not come costs it all."""
    monkeypatch.setattr(connections, "LIST_LIMITS", connections.POLL_LIMITS)
    with run_prometheus_proxy(any_broker.prometheus) as proxy:
        row = register(any_broker, prometheus=(proxy.url,))
        for _ in range(20):
            make_all_tiers_due(row)
            base = poll_once(row).base_snapshot
            if base is not None:
                break
        assert base is not None
        proxy.delay_s, proxy.slow_families = 2.0, (family,)
        if family == "queue_coarse_metrics":
            make_all_tiers_due(row)
            assert poll_once(row).failures == 1
            return
        for _ in range(20):
            make_all_tiers_due(row)
            state = poll_once(row)
            total = load_latest_snapshot(row).table(Kind.BROKER)
            if not state.failures and (any_broker.release >= (4, 0) or total.value(0, "published") >= 0):
                break
        assert state.failures == 0
        assert total.value(0, "ready") >= 0
        if any_broker.release < (4, 0):
            # An older broker's counters come from the management API.
            assert total.value(0, "published") >= 0
            return
        assert math.isnan(total.value(0, "published"))
        assert "did not finish responding" in state.unknown["queue.delivered"]
        # Totals continue from the last complete snapshot.
        assert state.base_snapshot == base
        proxy.delay_s = 0.0
        for _ in range(20):
            make_all_tiers_due(row)
            state = poll_once(row)
            if state.base_snapshot != base:
                break
        assert load_latest_snapshot(row).table(Kind.BROKER).value(0, "published") >= 0
        assert state.base_snapshot != base


def make_queue_rows(number: int) -> list[dict[str, Any]]:
    return [
        {"name": f"q{index}", "vhost": "/", "messages_ready": 1, "messages_unacknowledged": 0, "consumers": 0}
        for index in range(number)
    ]


def serve_full_list(seconds: float) -> Behaviour:
    """Return a handler that sends 80 queues in one response after a delay."""

    def answer(talk: ServerConnection, request: Request) -> None:
        time.sleep(seconds)
        respond_with(make_queue_rows(80))(talk, request)

    return answer


def serve_paged_list(pages: int, seconds: float) -> Behaviour:
    """Return a handler whose full list is too large and whose ten-queue pages are each delayed."""

    def send_page(talk: ServerConnection, request: Request) -> None:
        if "page=" not in request.path:
            talk.send(build_response_head(length=10**9))
            return
        time.sleep(seconds)
        number = int(request.path.partition("page=")[2].partition("&")[0])
        items = [{**one, "name": f"{one['name']}-{number}"} for one in make_queue_rows(10)]
        respond_with({"items": items, "page": number, "page_count": pages})(talk, request)

    return send_page


@pytest.mark.slow
def test_slow_paged_list_is_abandoned_at_the_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scrape, "POLL_DEADLINE_S", 1.0)
    monkeypatch.setattr(scrape, "SLOW_DEADLINE_S", 1.0)
    paths = {
        "/api/overview": respond_with({"rabbitmq_version": "4.0.5", "queue_totals": {"messages_ready": 5}}),
        "/api/queues": serve_paged_list(100, 0.2),
        "/api/exchanges": respond_with([]),
    }
    with misbehaving_server(route_by_path(paths)) as management:
        state = poll_once(make_broker(management_url=management.url))
        assert state.failures == 0
        assert last_readings.decode_last_fetches(state.pace).get_last_fetch(Tier.DEPTH).seconds >= 0.5
        asked = len(management.paths)
        time.sleep(1.5)
        # One request may have been on its way.
        assert len(management.paths) <= asked + 1


@pytest.mark.slow
@pytest.mark.parametrize("listed", [serve_full_list(1.5), serve_paged_list(8, 0.2)])
def test_poll_without_prometheus_waits_for_the_queue_list(monkeypatch: pytest.MonkeyPatch, listed: Behaviour) -> None:
    monkeypatch.setattr(scrape, "POLL_DEADLINE_S", 1.0)
    paths = {
        "/api/overview": respond_with({"rabbitmq_version": "4.0.5"}),
        "/api/queues": listed,
        "/api/exchanges": respond_with([]),
    }
    with misbehaving_server(route_by_path(paths)) as management:
        row = make_broker(management_url=management.url)
        for _ in range(2):
            assert poll_once(row).failures == 0
            assert len(load_latest_snapshot(row).table(Kind.QUEUE).slots) == 80


def test_failure_to_list_a_vhost_does_not_lower_the_totals(tick: Poll) -> None:
    def serve_vhosts(published: int) -> Behaviour:
        return respond_with([{"name": "/", "message_stats": {"publish": published}}])

    paths: dict[str, Behaviour] = {
        "/api/overview": respond_with({"rabbitmq_version": "4.0.5"}),
        "/api/queues": respond_with(make_queue_rows(1)),
        "/api/exchanges": respond_with([]),
        "/api/vhosts": serve_vhosts(1000),
    }
    with misbehaving_server(route_by_path(paths)) as management:
        row = make_broker(management_url=management.url)

        def poll_published() -> float:
            assert tick(row) is poll.PollOutcome.STORED
            return load_latest_snapshot(row).table(Kind.VHOST).value(0, "published")

        assert poll_published() == 1000
        paths["/api/vhosts"] = serve_vhosts(10)  # the broker restarted
        assert poll_published() == 1010
        paths["/api/vhosts"] = respond_with("oops", 500)
        assert math.isnan(poll_published())
        paths["/api/vhosts"] = serve_vhosts(15)
        assert poll_published() == 1015

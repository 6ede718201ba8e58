"""Tests for detecting, caching and rechecking a real broker's capabilities."""

import socket
import time

import msgspec
import pytest

from brokers.core import by_broker
from brokers.polling.fetching import capabilities
from brokers.polling.fetching.capability_cache import (
    LOCATE_MS,
    LOOK_DOUBTED_MS,
    LOOK_MS,
    CachedCapabilities,
    decode_capabilities,
    update_capabilities_after_failed_poll,
    update_capabilities_after_poll,
)
from brokers.polling.fetching.scrape import scrape_broker
from brokers.polling.models import PollState
from brokers.polling.outcome import PollOutcome
from brokers.polling.pacing.plan import build_poll_plan
from brokers.polling.responses import costs
from brokers.polling.responses.types import NodeReport
from brokers.registry.connections import get_http_clients as clients_of
from brokers.registry.models import Broker
from tests.brokers.polling.conftest import Poll
from tests.support.builders import make_broker
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import OwnBroker
from tests.support.waiting import scale_timeout, wait_until

# Some tests start their own nodes.
pytestmark = [pytest.mark.gate, pytest.mark.django_db, pytest.mark.timeout(420)]
NOW = 1_700_000_000_000


def make_monitored_broker(broker: TestBroker, watcher: tuple[str, str], **fields: object) -> Broker:
    name, password = watcher
    return make_broker(management_url=broker.management, username=name, password=password, **fields)


def detect_capabilities(row: Broker, now_ms: int = NOW) -> capabilities.CapabilityCheck:
    """Detect capabilities and cache them, as a poll with a node list does."""
    state = PollState.objects.get(broker=row)
    told = capabilities.get_or_detect_capabilities(clients_of(row), row, state, now_ms)
    nodes = [NodeReport(name, running=True, runs="4.3.6") for name in ("a", "b")]
    known = update_capabilities_after_poll(told.capabilities, told.looked_ms, now_ms, nodes, {}, {})
    cache_capabilities(row, known, told.looked_ms)
    return told


def cache_capabilities(row: Broker, known: CachedCapabilities, looked_ms: int) -> None:
    PollState.objects.filter(broker=row).update(
        capabilities=msgspec.json.encode(known), capabilities_ms=looked_ms, capabilities_revision=row.revision
    )


@pytest.fixture(autouse=True)
def _no_pools_left() -> object:
    yield
    by_broker.clear_broker_caches()


def test_each_nodes_prometheus_endpoint_is_discovered(broker: TestBroker, watcher: tuple[str, str]) -> None:
    row = make_monitored_broker(broker, watcher)
    told = detect_capabilities(row)
    abilities = told.abilities
    assert list(abilities.prometheus) == [node["name"] for node in broker.nodes]
    assert abilities.counters_exposed == (broker.release >= (4, 0))
    assert told.capabilities.escapes_labels == (broker.release >= (3, 11))
    assert told.capabilities.version.startswith(broker.version)
    answers = scrape_broker(clients_of(row), build_poll_plan(abilities, 0, 5000))
    assert set(answers.exposed or {}) == set(abilities.prometheus)
    assert answers.silent == ()


def test_capabilities_are_cached_until_expiry_or_edit(any_broker: TestBroker) -> None:
    row = make_monitored_broker(any_broker, (any_broker.username, any_broker.password))
    first = detect_capabilities(row)
    assert first.looked
    assert {call.what.partition("?")[0] for call in first.measures} >= {"/api/overview", "/metrics/detailed"}
    again = detect_capabilities(row, NOW + 1000)
    assert (again.looked, again.measures, again.abilities) == (False, (), first.abilities)
    assert not detect_capabilities(row, NOW + LOOK_MS - 1).measures
    assert detect_capabilities(row, NOW + LOOK_MS).looked
    row.revision += 1
    assert detect_capabilities(row, NOW + LOOK_MS + 1).looked


def test_capabilities_are_rechecked_once_after_a_failed_poll(any_broker: TestBroker) -> None:
    row = make_monitored_broker(any_broker, (any_broker.username, any_broker.password))
    first = detect_capabilities(row)
    cache_capabilities(row, update_capabilities_after_failed_poll(first.capabilities), NOW)
    assert not detect_capabilities(row, NOW + 1000).looked
    cache_capabilities(row, update_capabilities_after_failed_poll(first.capabilities), NOW)
    assert detect_capabilities(row, NOW + 120_000).looked
    assert not detect_capabilities(row, NOW + 240_000).looked


def test_configured_prometheus_urls_are_matched_to_nodes(any_broker: TestBroker) -> None:
    row = make_monitored_broker(
        any_broker, (any_broker.username, any_broker.password), prometheus_urls=any_broker.prometheus
    )
    (node,) = any_broker.nodes
    assert detect_capabilities(row).abilities.prometheus == {node["name"]: any_broker.prometheus}


def test_unreachable_prometheus_falls_back_to_management_api(any_broker: TestBroker) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"http://127.0.0.1:{closed.getsockname()[1]}"
        row = make_monitored_broker(any_broker, (any_broker.username, any_broker.password), prometheus_urls=address)
        told = detect_capabilities(row)
    assert told.abilities.prometheus == {}
    assert "refused the connection" in told.abilities.prometheus_missing
    # Prometheus discovery is retried without a full capability check.
    later = detect_capabilities(row, NOW + LOCATE_MS)
    assert not later.looked
    assert later.capabilities.located_ms == NOW + LOCATE_MS
    assert detect_capabilities(row, NOW + LOCATE_MS + 1).capabilities.located_ms == NOW + LOCATE_MS


def test_capabilities_are_rechecked_when_nodes_change(any_broker: TestBroker, tick: Poll) -> None:
    row = make_monitored_broker(any_broker, (any_broker.username, any_broker.password))
    (node,) = any_broker.nodes
    # A node that has just started doesn't report its plugins yet.
    wait_until(lambda: any_broker.api("GET", "nodes")[0].get("enabled_plugins"), 30, "the node tells its plugins")

    def poll_checks_capabilities() -> bool:
        assert tick(row) is PollOutcome.STORED
        state = PollState.objects.get(broker=row)
        return any(call.what == "/api/overview" for call in costs.decode_costs(state.measures).calls)

    assert poll_checks_capabilities()
    assert not poll_checks_capabilities()
    assert not poll_checks_capabilities()
    state = PollState.objects.get(broker=row)
    known = decode_capabilities(state.capabilities)
    assert known is not None
    assert list(known.nodes) == [node["name"]]
    assert any_broker.version in known.nodes[node["name"]]
    assert "rabbitmq_prometheus" in known.nodes[node["name"]]
    # Simulate an upgrade.
    older = msgspec.structs.replace(known, nodes={node["name"]: "3.9.1"})
    cache_capabilities(row, older, state.capabilities_ms - LOOK_DOUBTED_MS)
    assert not poll_checks_capabilities()
    # The node list reveals the change, but it can time out on a busy machine.
    assert any(poll_checks_capabilities() for _ in range(5))
    assert not poll_checks_capabilities()
    state = PollState.objects.get(broker=row)
    cached = decode_capabilities(state.capabilities)
    assert cached == msgspec.structs.replace(known, located_ms=state.capabilities_ms, verified_ms=cached.verified_ms)


def test_restart_between_polls_is_detected_from_uptime(own_broker: OwnBroker, tick: Poll) -> None:
    broker = own_broker.start()
    row = make_monitored_broker(broker, (broker.username, broker.password))
    assert tick(row) is PollOutcome.STORED
    assert tick(row) is PollOutcome.STORED
    state = PollState.objects.get(broker=row)
    known = decode_capabilities(state.capabilities)
    assert known is not None
    assert not known.doubted
    # Pretend that capabilities were checked three minutes ago.
    cache_capabilities(row, known, state.capabilities_ms - 180_000)
    own_broker.stop()
    own_broker.start()
    end = time.monotonic() + scale_timeout(60)
    # The node list lags by a few seconds and may still show the old uptime.
    while not known.doubted and time.monotonic() < end:
        assert tick(row) is PollOutcome.STORED
        known = decode_capabilities(PollState.objects.get(broker=row).capabilities)
        assert known is not None
    assert known.doubted
    assert tick(row) is PollOutcome.STORED
    state = PollState.objects.get(broker=row)
    assert "/api/overview" in [call.what for call in costs.decode_costs(state.measures).calls]

"""Tests for when cached capabilities are rechecked."""

from collections.abc import Mapping
from dataclasses import replace

import msgspec
import pytest

from brokers.polling.fetching.capability_cache import (
    LOCATE_MS,
    LOOK_BLIND_MS,
    LOOK_DOUBTED_MS,
    LOOK_MS,
    PATIENCE,
    REFUSED_MS,
    CachedCapabilities,
    clear_refused_requests_if_expired,
    decode_capabilities,
    is_overview_refresh_due,
    is_prometheus_discovery_due,
    update_capabilities_after_failed_poll,
    update_capabilities_after_poll,
)
from brokers.polling.responses.types import NodeReport
from brokers.rabbitmq.errors import BrokerError, ErrorKind

NOW_MS = 1_800_000_000_000
A = NodeReport("a", running=True, uptime_s=86_400, runs="4.3.6 basic rabbitmq_management rabbitmq_prometheus")
B = replace(A, name="b", uptime_s=5000)
AWAY = NodeReport("c", running=False)
KNOWN = CachedCapabilities(
    "4.3.6", {"a": "http://a:15692"}, nodes={"a": A.runs, "b": B.runs, "c": ""}, verified_ms=NOW_MS
)


def apply_responses(
    *nodes: NodeReport,
    known: CachedCapabilities = KNOWN,
    later_ms: int = 5000,
    silent: tuple[str, ...] = (),
    untold: Mapping[str, BrokerError] | None = None,
) -> CachedCapabilities:
    """Return the capabilities cached at `NOW_MS`, updated with responses that arrive `later_ms` later."""
    unanswered = dict.fromkeys(silent, "It refuses connections.")
    return update_capabilities_after_poll(known, NOW_MS, NOW_MS + later_ms, nodes or None, unanswered, untold or {})


def test_first_poll_stores_the_node_list() -> None:
    fresh = msgspec.structs.replace(KNOWN, nodes={})
    assert apply_responses(A, B, AWAY, known=fresh) == KNOWN


@pytest.mark.parametrize("later_ms", [5000, LOOK_MS - 1])
def test_unchanged_nodes_keep_cached_capabilities(later_ms: int) -> None:
    aged = [replace(node, uptime_s=node.uptime_s + later_ms / 1000 - 5) for node in (A, B)]
    assert apply_responses(*aged, AWAY, later_ms=later_ms) is KNOWN
    # A node going down changes no capabilities.
    assert apply_responses(aged[0], NodeReport("b", running=False), AWAY, later_ms=later_ms) is KNOWN
    # Neither does a missing node list.
    assert apply_responses(later_ms=later_ms) is KNOWN


@pytest.mark.parametrize(
    "nodes",
    [
        (replace(A, uptime_s=3.0), B, AWAY),  # it restarted
        (A, B, replace(B, name="c", uptime_s=9.0)),  # one came back
        (A, B),  # one was taken out
        (A, B, AWAY, replace(B, name="d")),  # one joined
        (replace(A, runs=A.runs.replace(" rabbitmq_prometheus", "")), B, AWAY),  # a plugin was switched off
        (replace(A, runs=A.runs.replace("4.3.6", "4.3.7")), B, AWAY),
        (replace(A, runs=A.runs.replace("basic", "none")), B, AWAY),
    ],
)
def test_node_change_triggers_a_capability_check(nodes: tuple[NodeReport, ...]) -> None:
    found = apply_responses(*nodes, later_ms=120_000)
    assert found.doubted
    assert is_overview_refresh_due(found, NOW_MS, NOW_MS + 125_000)
    assert not is_overview_refresh_due(found, NOW_MS, NOW_MS + LOOK_DOUBTED_MS - 1)
    assert apply_responses(*nodes, known=found, later_ms=125_000) is found


def test_capabilities_of_a_stable_broker_are_rarely_rechecked() -> None:
    assert not is_overview_refresh_due(KNOWN, NOW_MS, NOW_MS + LOOK_MS - 1)
    assert is_overview_refresh_due(KNOWN, NOW_MS, NOW_MS + LOOK_MS)
    # Our clock was set back.
    assert is_overview_refresh_due(KNOWN, NOW_MS, NOW_MS - 1)
    for sooner in (msgspec.structs.replace(KNOWN, nodes={}), msgspec.structs.replace(KNOWN, upgrading=True)):
        assert is_overview_refresh_due(sooner, NOW_MS, NOW_MS + LOOK_BLIND_MS)
        assert not is_overview_refresh_due(sooner, NOW_MS, NOW_MS + LOOK_BLIND_MS - 1)
    assert is_overview_refresh_due(update_capabilities_after_failed_poll(KNOWN), NOW_MS, NOW_MS + LOOK_DOUBTED_MS)


def test_missing_or_damaged_cache_is_ignored() -> None:
    known = msgspec.structs.replace(KNOWN, located_ms=NOW_MS, entered="http://a")
    assert decode_capabilities(msgspec.json.encode(known)) == known
    assert decode_capabilities(b"") is None
    assert decode_capabilities(b'{"version":4}') is None


def test_prometheus_discovery_is_repeated_if_a_node_stops_responding() -> None:
    found = apply_responses(A, B, AWAY, silent=("b",))
    assert (found.whole, found.doubted) == (False, False)
    assert is_prometheus_discovery_due(found, 0, NOW_MS + LOCATE_MS)
    known = msgspec.structs.replace(found, located_ms=NOW_MS)
    assert not is_prometheus_discovery_due(known, 0, NOW_MS + LOCATE_MS - 1)
    assert is_prometheus_discovery_due(known, 1, NOW_MS + 1)
    assert not is_prometheus_discovery_due(KNOWN, 0, NOW_MS + LOOK_MS)


def test_management_api_is_used_if_prometheus_stays_unresponsive() -> None:
    known = msgspec.structs.replace(KNOWN, prometheus={"a": "http://a:15692", "b": "http://b:15692"})
    for _ in range(PATIENCE - 1):
        known = apply_responses(A, B, AWAY, known=known, silent=("b",))
        assert not known.unexposed
    assert apply_responses(A, B, AWAY, known=known).silent == {}
    known = apply_responses(A, B, AWAY, known=known, silent=("b",))
    assert (known.prometheus, known.unexposed) == ({"a": "http://a:15692"}, {"b": "It refuses connections."})
    # A node without the plugin falls back immediately.
    off = replace(B, runs=B.runs.replace(" rabbitmq_prometheus", ""))
    known = msgspec.structs.replace(KNOWN, prometheus={"a": "http://a:15692", "b": "http://b:15692"})
    assert "plugin is disabled on b" in apply_responses(A, off, AWAY, known=known, silent=("b",)).unexposed["b"]


def test_forbidden_endpoints_are_retried_after_a_delay() -> None:
    refused = BrokerError(ErrorKind.FORBIDDEN, "guest may not ask that.", "")
    late = BrokerError(ErrorKind.TOO_SLOW, "It did not answer.", "")
    found = apply_responses(A, B, AWAY, untold={"/api/vhosts": refused, "/api/exchanges": late})
    assert found.refused == {"/api/vhosts": "guest may not ask that."}
    assert clear_refused_requests_if_expired(found, NOW_MS + 5000 + REFUSED_MS - 1) is found
    assert clear_refused_requests_if_expired(found, NOW_MS + 5000 + REFUSED_MS) == KNOWN
    # A later refusal shares the first one's retry time.
    both = apply_responses(A, B, AWAY, known=found, untold={"/api/queues": refused}, later_ms=200_000)
    assert both.refused.keys() == {"/api/vhosts", "/api/queues"}
    assert both.refused_ms == found.refused_ms

"""A broker is asked what it can do where that may have changed, and else seldom. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

import msgspec
import pytest

from brokers.collect.answers.types import NodeReport
from brokers.collect.asking.capability_cache import (
    LOCATE_MS,
    LOOK_BLIND_MS,
    LOOK_DOUBTED_MS,
    LOOK_MS,
    PATIENCE,
    REFUSED_MS,
    CachedCapabilities,
    after_answers,
    decode,
    doubted,
    encode,
    locate_due,
    look_due,
    tried_again,
)
from brokers.rabbitmq.errors import BrokerError, ErrorKind

NOW_MS = 1_800_000_000_000
A = NodeReport("a", running=True, uptime_s=86_400, runs="4.3.6 basic rabbitmq_management rabbitmq_prometheus")
B = replace(A, name="b", uptime_s=5000)
AWAY = NodeReport("c", running=False)
KNOWN = CachedCapabilities("4.3.6", {"a": "http://a:15692"}, nodes={"a": A.runs, "b": B.runs, "c": ""})


def after(
    *nodes: NodeReport,
    known: CachedCapabilities = KNOWN,
    later_ms: int = 5000,
    silent: tuple[str, ...] = (),
    untold: Mapping[str, BrokerError] | None = None,
) -> CachedCapabilities:
    """Ask at `NOW_MS` what it can do, and get these answers later."""
    unanswered = dict.fromkeys(silent, "It refuses connections.")
    return after_answers(known, NOW_MS, NOW_MS + later_ms, nodes or None, unanswered, untold or {})


def test_the_first_answer_tells_what_the_nodes_were() -> None:
    fresh = msgspec.structs.replace(KNOWN, nodes={})
    assert after(A, B, AWAY, known=fresh) == KNOWN


@pytest.mark.parametrize("later_ms", [5000, LOOK_MS - 1])
def test_what_goes_on_as_it_was_gives_no_doubt(later_ms: int) -> None:
    aged = [replace(node, uptime_s=node.uptime_s + later_ms / 1000 - 5) for node in (A, B)]
    assert after(*aged, AWAY, later_ms=later_ms) is KNOWN
    # One that went down tells nothing new of the others, and has lost no ability.
    assert after(aged[0], NodeReport("b", running=False), AWAY, later_ms=later_ms) is KNOWN
    # Nor is it a contradiction where nobody told.
    assert after(later_ms=later_ms) is KNOWN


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
def test_what_contradicts_it_makes_it_be_asked_again_soon_and_not_in_every_tick(nodes: tuple[NodeReport, ...]) -> None:
    found = after(*nodes, later_ms=120_000)
    assert found.doubted
    assert look_due(found, NOW_MS, NOW_MS + 125_000)
    assert not look_due(found, NOW_MS, NOW_MS + LOOK_DOUBTED_MS - 1)
    assert after(*nodes, known=found, later_ms=125_000) is found


def test_it_is_asked_seldom_where_nothing_happens() -> None:
    assert not look_due(KNOWN, NOW_MS, NOW_MS + LOOK_MS - 1)
    assert look_due(KNOWN, NOW_MS, NOW_MS + LOOK_MS)
    # Our clock was set back.
    assert look_due(KNOWN, NOW_MS, NOW_MS - 1)
    for sooner in (msgspec.structs.replace(KNOWN, nodes={}), msgspec.structs.replace(KNOWN, upgrading=True)):
        assert look_due(sooner, NOW_MS, NOW_MS + LOOK_BLIND_MS)
        assert not look_due(sooner, NOW_MS, NOW_MS + LOOK_BLIND_MS - 1)
    assert look_due(doubted(KNOWN), NOW_MS, NOW_MS + LOOK_DOUBTED_MS)


def test_what_another_version_of_ours_remembered_is_nothing() -> None:
    known = msgspec.structs.replace(KNOWN, located_ms=NOW_MS, entered="http://a")
    assert decode(encode(known)) == known
    # Its nodes could be looked for nowhere, and the broker would be polled by the management API meanwhile.
    before = b'{"version":"4.3.6","prometheus":{"a":"http://a:15692"},"whole":false,"refused":{}}'
    assert decode(before) is None
    assert decode(b"") is None
    assert decode(b'{"version":4}') is None


def test_a_node_whose_prometheus_is_silent_is_looked_for_without_asking_the_broker_anew() -> None:
    found = after(A, B, AWAY, silent=("b",))
    assert (found.whole, found.doubted) == (False, False)
    assert locate_due(found, 0, NOW_MS + LOCATE_MS)
    known = msgspec.structs.replace(found, located_ms=NOW_MS)
    assert not locate_due(known, 0, NOW_MS + LOCATE_MS - 1)
    assert locate_due(known, 1, NOW_MS + 1)
    assert not locate_due(KNOWN, 0, NOW_MS + LOOK_MS)


def test_a_node_whose_prometheus_stays_silent_is_told_by_the_management_api() -> None:
    known = msgspec.structs.replace(KNOWN, prometheus={"a": "http://a:15692", "b": "http://b:15692"})
    for _ in range(PATIENCE - 1):
        known = after(A, B, AWAY, known=known, silent=("b",))
        assert not known.unexposed
    assert after(A, B, AWAY, known=known).silent == {}
    known = after(A, B, AWAY, known=known, silent=("b",))
    assert (known.prometheus, known.unexposed) == ({"a": "http://a:15692"}, {"b": "It refuses connections."})
    # One that runs without the plugin is given no time.
    off = replace(B, runs=B.runs.replace(" rabbitmq_prometheus", ""))
    known = msgspec.structs.replace(KNOWN, prometheus={"a": "http://a:15692", "b": "http://b:15692"})
    assert "plugin is disabled on b" in after(A, off, AWAY, known=known, silent=("b",)).unexposed["b"]


def test_what_was_refused_is_tried_again_after_some_minutes() -> None:
    refused = BrokerError(ErrorKind.FORBIDDEN, "guest may not ask that.", "")
    late = BrokerError(ErrorKind.TOO_SLOW, "It did not answer.", "")
    found = after(A, B, AWAY, untold={"/api/vhosts": refused, "/api/exchanges": late})
    assert found.refused == {"/api/vhosts": "guest may not ask that."}
    assert tried_again(found, NOW_MS + 5000 + REFUSED_MS - 1) is found
    assert tried_again(found, NOW_MS + 5000 + REFUSED_MS) == KNOWN
    # What is refused later on has no turn of its own.
    both = after(A, B, AWAY, known=found, untold={"/api/queues": refused}, later_ms=200_000)
    assert both.refused.keys() == {"/api/vhosts", "/api/queues"}
    assert both.refused_ms == found.refused_ms

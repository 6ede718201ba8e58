"""Tests for backing off when responses are truncated."""

import time

import pytest

from brokers.core.clock import now_ms
from brokers.polling import claims, poll
from brokers.polling.fetching.capability_cache import decode_capabilities
from brokers.polling.models import PollState
from brokers.polling.pacing.poll_schedule import RETRY_LONGEST_MS
from tests.support.builders import make_broker
from tests.support.simulated.misbehaving import (
    Behaviour,
    Request,
    ServerConnection,
    build_response_head,
    misbehaving_server,
    respond_with,
    route_by_path,
)
from tests.support.warren.polls import fetch_and_store


def cut_off(seconds: float) -> Behaviour:
    """Return a handler that serves the identity but truncates the metrics after a delay."""

    def answer(talk: ServerConnection, request: Request) -> None:
        who = 'rabbitmq_identity_info{rabbitmq_node="rabbit@a",rabbitmq_cluster="a"} 1\n'
        if "family=identity" in request.path:
            respond_with(who, content_type="text/plain")(talk, request)
            return
        time.sleep(seconds)
        talk.send(build_response_head(length=100_000, content_type="text/plain"))
        talk.send(who.encode())

    return answer


@pytest.mark.django_db(transaction=True)
def test_truncated_responses_trigger_backoff() -> None:
    with misbehaving_server(cut_off(0.4)) as prometheus:
        paths = {
            "/api/overview": respond_with({"rabbitmq_version": "4.0.5"}),
            "/api/nodes": respond_with([{"name": "rabbit@a"}]),
        }
        with misbehaving_server(route_by_path(paths)) as management:
            row = make_broker(management_url=management.url, prometheus_urls=prometheus.url)
            for _ in range(4):
                claims.list_broker_ids_due_for_poll(0)
                PollState.objects.filter(broker=row).update(next_due_ms=0)
                claimed = claims.claim_poll(row.id, now_ms())
                assert claimed is not None
                assert fetch_and_store(row.id, claimed.token) is poll.PollOutcome.FAILED
            state = PollState.objects.get(broker=row)
            assert (state.error_kind, state.failures) == ("truncated", 4)
            assert RETRY_LONGEST_MS - 10_000 < state.next_due_ms - now_ms() <= RETRY_LONGEST_MS
            assert "Warren retries every 30 s." in state.error_remedy
            # The overview isn't fetched again yet, but the cached capabilities are marked for a recheck.
            known = decode_capabilities(state.capabilities)
            assert known is not None
            assert known.doubted
            assert management.paths.count("/api/overview") == 1

"""A broker that is kept busy by answers of no use is asked less often."""

from __future__ import annotations

import time

import pytest

from brokers.collect import claims, poll
from brokers.collect.asking.capability_cache import decode
from brokers.collect.models import PollState
from brokers.collect.pacing.poll_schedule import RETRY_LONGEST_MS
from tests.support.builders import make_broker
from tests.support.misbehaving import Behaviour, Request, Talk, answers, by_path, head, misbehaving


def cut_off(seconds: float) -> Behaviour:
    """Say who answers, and break off an answer with figures after so long."""

    def answer(talk: Talk, request: Request) -> None:
        who = 'rabbitmq_identity_info{rabbitmq_node="rabbit@a",rabbitmq_cluster="a"} 1\n'
        if "family=identity" in request.path:
            answers(who, content_type="text/plain")(talk, request)
            return
        time.sleep(seconds)
        talk.send(head(length=100_000, content_type="text/plain"))
        talk.send(who.encode())

    return answer


@pytest.mark.django_db(transaction=True)
def test_a_proxy_that_cuts_answers_off_does_not_make_a_broker_work_in_vain() -> None:
    with misbehaving(cut_off(0.4)) as prometheus:
        paths = {"/api/overview": answers({"rabbitmq_version": "4.0.5"}), "/api/nodes": answers([{"name": "rabbit@a"}])}
        with misbehaving(by_path(paths)) as management:
            row = make_broker(management_url=management.url, prometheus_urls=prometheus.url)
            for _ in range(4):
                claims.due(0)
                PollState.objects.filter(broker=row).update(next_due_ms=0)
                claimed = claims.claim(row.id, poll.now_ms())
                assert claimed is not None
                assert poll.guarded(row.id, claimed.token) is poll.PollOutcome.FAILED
            state = PollState.objects.get(broker=row)
            assert (state.error_kind, state.failures) == ("truncated", 4)
            assert RETRY_LONGEST_MS - 10_000 < state.next_due_ms - poll.now_ms() <= RETRY_LONGEST_MS
            assert "Warren retries every 30 s." in state.error_remedy
            # Its overview is no use either, and what it says will be doubted when it is asked again.
            known = decode(state.capabilities)
            assert known is not None
            assert known.doubted
            assert management.paths.count("/api/overview") == 1

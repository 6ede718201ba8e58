"""The prediction for a classic queue whose headers Warren hasn't seen yet."""

from dataclasses import replace

import pytest

from brokers.messages.reading.peek.reach import predict_scan_reach
from brokers.messages.reading.queues.facts import QueueInfo, build_queue_properties
from brokers.messages.reading.queues.planning import build_peek_plan
from brokers.messages.reading.read_decision import ReadDecision
from brokers.rabbitmq.management.structs import Queue
from tests.support.builders import make_broker


@pytest.mark.django_db
@pytest.mark.parametrize(("ready", "fits", "warns"), [(1000, True, False), (2000, True, True), (9000, False, True)])
def test_unknown_headers_get_a_caveat_if_they_could_matter(monkeypatch, ready, fits, warns):
    monkeypatch.setattr("brokers.messages.reading.consuming.memory_budget.fetch_nodes", lambda _: [])
    record = Queue(vhost="/", name="dead", type="classic")
    facts = replace(build_queue_properties(record, "4.3.6", ready, is_capped=False), ready=ready)
    decision = ReadDecision(QueueInfo(facts, mean_size=500, record=record), build_peek_plan(facts))
    reach = predict_scan_reach(make_broker("shop"), decision)
    assert reach.is_complete == fits
    assert ("about 1,200 messages" in reach.caveat) == warns

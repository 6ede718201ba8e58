"""Tests for impossible broker data: negative metrics and objects that are listed twice."""

import json

from brokers.rabbitmq.management.decoding import decode_list, decode_object
from brokers.rabbitmq.management.structs import Exchange, Node, Overview, Queue
from brokers.rabbitmq.management.unique_objects import deduplicate_objects
from tests.support.cases import all_cases

RUNS = Queue(name="parcels", vhost="/", state="running", policy="", messages=9, messages_ready=6)
DOWN = Queue(name="parcels", vhost="/", state="down")


def test_negative_metric_becomes_none_without_affecting_others() -> None:
    told = {"name": "q", "messages": 5, "messages_ready": -7, "message_stats": {"publish": -1, "ack": 5}}
    [queue] = decode_list(json.dumps([told]).encode(), Queue)
    assert (queue.messages, queue.messages_ready, queue.stats.publish, queue.stats.ack) == (5, None, None, 5)
    overview = decode_object(b'{"queue_totals":{"messages":5,"messages_ready":-7}}', Overview)
    assert (overview.message_totals.messages, overview.message_totals.messages_ready) == (5, None)
    node = decode_object(b'{"name":"n","mem_limit":-1,"disk_free":-0.5,"fd_used":-1,"fd_total":7}', Node)
    assert (node.mem_limit, node.disk_free, node.fd_used, node.fd_total) == (None, None, None, 7)


@all_cases("told", [[DOWN, RUNS], [RUNS, DOWN]])
def test_deduplication_keeps_the_queue_entry_with_metrics(told: list[Queue]) -> None:
    other = Queue(name="parcels", vhost="other")
    assert deduplicate_objects([*told, other]) == [RUNS, other]


def test_deduplication_keeps_the_running_queue_entry() -> None:
    bare = [Queue(name="q", state="running", node="a"), Queue(name="q", state="down", node="a")]
    assert [one.state for one in deduplicate_objects(bare)] == ["running"]
    assert [one.state for one in deduplicate_objects(bare[::-1])] == ["running"]


def test_exchanges_and_nodes_are_deduplicated() -> None:
    assert deduplicate_objects([Exchange(name="e", type="topic"), Exchange(name="e", type="topic")]) == [
        Exchange(name="e", type="topic")
    ]
    up = Node(name="n", running=True, uptime=5)
    assert deduplicate_objects([up, Node(name="n", running=False)]) == [up]

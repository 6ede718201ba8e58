"""What a broker can't mean: figures below zero are unknown, and an object that is listed twice is one."""

from __future__ import annotations

import json

from brokers.rabbitmq.decoding import decode_list, decode_one
from brokers.rabbitmq.structs import Exchange, Node, Overview, Queue
from brokers.rabbitmq.unique_objects import unique
from tests.support.cases import all_cases

RUNS = Queue(name="parcels", vhost="/", state="running", policy="", messages=9, messages_ready=6)
DOWN = Queue(name="parcels", vhost="/", state="down")


def test_a_figure_below_zero_costs_itself_alone() -> None:
    told = {"name": "q", "messages": 5, "messages_ready": -7, "message_stats": {"publish": -1, "ack": 5}}
    [queue] = decode_list(json.dumps([told]).encode(), Queue)
    assert (queue.messages, queue.messages_ready, queue.stats.publish, queue.stats.ack) == (5, None, None, 5)
    overview = decode_one(b'{"queue_totals":{"messages":5,"messages_ready":-7}}', Overview)
    assert (overview.messages.messages, overview.messages.messages_ready) == (5, None)
    node = decode_one(b'{"name":"n","mem_limit":-1,"disk_free":-0.5,"fd_used":-1,"fd_total":7}', Node)
    assert (node.mem_limit, node.disk_free, node.fd_used, node.fd_total) == (None, None, None, 7)


@all_cases("told", [[DOWN, RUNS], [RUNS, DOWN]])
def test_of_a_queue_that_is_listed_twice_the_entry_with_figures_holds(told: list[Queue]) -> None:
    other = Queue(name="parcels", vhost="other")
    assert unique([*told, other]) == [RUNS, other]


def test_of_two_entries_that_tell_as_much_the_one_that_runs_holds() -> None:
    bare = [Queue(name="q", state="running", node="a"), Queue(name="q", state="down", node="a")]
    assert [one.state for one in unique(bare)] == ["running"]
    assert [one.state for one in unique(bare[::-1])] == ["running"]


def test_exchanges_and_nodes_are_listed_once_too() -> None:
    assert unique([Exchange(name="e", type="topic"), Exchange(name="e", type="topic")]) == [
        Exchange(name="e", type="topic")
    ]
    up = Node(name="n", running=True, uptime=5)
    assert unique([up, Node(name="n", running=False)]) == [up]

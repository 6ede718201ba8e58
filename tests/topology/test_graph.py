"""Tests for a vhost's topology graph: its edges, grouping and layout."""

from dataclasses import replace
from itertools import pairwise

from hypothesis import given, settings
from hypothesis import strategies as st

from brokers.rabbitmq.management.links import Link, LinkKind, LinkState
from brokers.rabbitmq.management.structs import Exchange, MessageStats, Queue
from brokers.topology.clients import Client
from brokers.topology.graph import Kind, Way, build_graph
from brokers.topology.layout import lay_out_graph
from brokers.topology.mermaid import render_mermaid
from brokers.topology.name_groups import group_names_by_prefix
from brokers.topology.retry import plan_retry
from dashboard.topology.queries.diagram import NodeStyle, build_diagram
from tests.support.examples import scale_examples
from tests.support.simulated.topologies import build_topology
from tests.topology.test_advice import queue
from tests.topology.test_journey import SHOP, bound


def test_graph_shows_bindings_and_dead_letter_routes() -> None:
    graph = build_graph(SHOP)
    edges = {(edge.source.name, edge.target.name, edge.way) for edge in graph.edges}
    assert edges >= {
        ("orders", "work", Way.BINDING),
        ("orders", "rest", Way.ALTERNATE),
        ("work", "dlx", Way.DEAD),
        ("dlx", "dead", Way.BINDING),
        ("wait", "work", Way.RETRY),
    }
    assert {node.name for node in graph.dead} == {"dlx", "dead"}
    assert {node.name for node in build_graph(SHOP, overrides={"dead": False}).dead} == set()
    assert "work" in {node.name for node in build_graph(SHOP, overrides={"work": True}).dead}
    assert "flowchart LR" in render_mermaid(graph)


def test_large_vhost_is_collapsed_into_groups() -> None:
    queues = [Queue(name=f"{area}.{region}.{number}") for area in "abcd" for region in "xy" for number in range(60)]
    shop = build_topology(queues, [Exchange(name="all", type="fanout")], [bound("all", one.name) for one in queues])
    whole = build_graph(shop)
    assert len(whole.nodes) < 80
    assert sum(len(names) for node, names in whole.members.items() if node.kind is Kind.QUEUE) == len(queues)
    assert {node.name for node in build_graph(shop, "a.x.17").nodes} >= {"all", "a.x.17"}


@settings(max_examples=scale_examples(60))
@given(st.lists(st.text("ab.-1", min_size=1, max_size=8), max_size=60), st.integers(2, 20))
def test_grouping_by_prefix_loses_no_names(names: list[str], most: int) -> None:
    found = group_names_by_prefix(names, most)
    assert found.keys() == set(names)
    shown = {group for group in found.values() if group} | {name for name, group in found.items() if not group}
    assert len(shown) <= max(most, 1)
    for name, group in found.items():
        assert group is None or name.startswith(group.prefix)


@settings(max_examples=scale_examples(40))
@given(st.lists(st.tuples(st.integers(0, 12), st.integers(0, 12)), max_size=40))
def test_layout_keeps_nodes_and_edges_apart(edges: list[tuple[int, int]]) -> None:
    found = lay_out_graph(range(13), edges)
    assert len(found.places) == 13
    points = [*found.places.values(), *(point for path in found.paths.values() for point in path)]
    for (column, row), (beside, below) in pairwise(sorted((point.column, point.row) for point in points)):
        assert column != beside or below - row > 0.9
    for edge in (edge for edge in edges if edge[0] != edge[1]):
        left, right = sorted(edge, key=lambda node: found.places[node].column)
        route = [found.places[left], *found.paths.get((left, right), ()), found.places[right]]
        assert {after.column - before.column for before, after in pairwise(route)} == {1}


def test_retry_queues_are_shown_as_one_node_until_expanded() -> None:
    work = Queue(name="work", type="classic", arguments={})
    built = plan_retry(build_topology([work], [], [], "4.3.6"), "v", "work", [5_000, 30_000], "work.dlq").after
    graph = build_graph(built)
    assert {(node.kind, node.name) for node in graph.nodes} == {
        (Kind.QUEUE, "work"),
        (Kind.QUEUE, "work.dlq"),
        (Kind.RETRY, "work.retry"),
    }
    assert {(edge.source.name, edge.target.name, edge.way, edge.keys) for edge in graph.edges} == {
        ("work", "work.retry", Way.DEAD, ()),
        ("work.retry", "work", Way.RETRY, ("5000", "30000")),
        ("work.retry", "work.dlq", Way.DEAD, ()),
    }
    assert len(build_graph(built, open_groups=["work.retry"]).nodes) == 8


def test_shovel_is_linked_to_its_queue_or_remote_uri() -> None:
    queues = [Queue(name=name, type="classic", arguments={}) for name in ("orders", "archive")]
    link = Link(
        kind=LinkKind.SHOVEL,
        vhost="v",
        name="move",
        id="move",
        state=LinkState.RUNNING,
        begins=("queue", "orders"),
        ends=("queue", "archive"),
    )
    far = replace(link, name="far", ends=None, target_uri="amqp://far")
    edges = build_graph(build_topology(queues, [], [], "4.3.6"), shovels=[link, far]).edges
    assert [(edge.source.name, edge.target.name, edge.keys) for edge in edges if edge.way is Way.SHOVEL] == [
        ("orders", "archive", ("move",)),
        ("orders", "amqp://far", ("far",)),
    ]


def test_rate_is_shown_only_on_a_queues_sole_binding() -> None:
    queues = [Queue(name=name, type="classic", arguments={}) for name in ("orders", "all")]
    exchanges = [Exchange(name=name, type="topic") for name in ("one", "two")]
    bindings = [bound("one", "orders", "order.#"), bound("one", "all", "a"), bound("two", "all", "b")]
    graph = build_graph(build_topology(queues, exchanges, bindings, "4.3.6"))
    drawn = build_diagram(graph, lambda *_: NodeStyle("", ""), into=lambda _: 2.5)
    assert sorted(line.label for line in drawn.lines) == ["a", "b", "order.# 2.5/s"]


def test_clients_are_linked_to_the_exchanges_they_publish_to() -> None:
    exchanges = [Exchange(name="orders", message_stats=MessageStats(publish_in=3)), Exchange(name="idle")]
    clients = [
        Client("v", "shop", publishes={"orders": 1}),
        Client("v", "app", publishes={None: 1}, queues={"work", "deleted"}),
    ]
    graph = build_graph(build_topology([Queue(name="work")], exchanges, []), clients=clients)
    assert {(edge.source.name, edge.target.name) for edge in graph.edges if edge.way is Way.CLIENT} == {
        ("shop", "orders"),
        ("app", "Unknown"),
        ("Unknown", "orders"),
        ("work", "app"),
    }
    assert '["shop"]' in render_mermaid(graph)


def test_library_delay_queues_are_shown_as_one_node() -> None:
    for library, level, delivery in (
        ("Celery", "celery_delayed_{}", "celery_delayed_delivery"),
        ("NServiceBus", "nsb.v2.delay-level-{:02}", "nsb.v2.delay-delivery"),
    ):
        names = [delivery, *map(level.format, range(28))]
        queues = [queue(name, message_ttl=1000, dead_letter_exchange=lower) for lower, name in pairwise(names)]
        bindings = [bound(delivery, "work", "#.work"), *(bound(name, name, "#") for name in names[1:])]
        exchanges = [Exchange(name=name, type="topic") for name in names]
        [edge] = build_graph(build_topology([*queues, queue("work")], exchanges, bindings)).edges
        assert (edge.source.name, edge.target.name, edge.way) == (f"{library} delays", "work", Way.RETRY)


def test_delay_queues_with_same_target_collapse_into_one_node() -> None:
    back = {"dead_letter_exchange": "", "dead_letter_routing_key": "work"}
    rooms = [queue(f"wait.{ms}", message_ttl=ms, **back) for ms in (500, 3000)]
    bindings = [bound("retry", room.name, room.name) for room in rooms]
    [edge] = build_graph(
        build_topology([*rooms, queue("work")], [Exchange(name="retry", type="direct")], bindings)
    ).edges
    assert (edge.source.kind, edge.target.name, edge.keys) == (Kind.RETRY, "work", ("500", "3000"))

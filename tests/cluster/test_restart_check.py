"""Whether a node is safe to restart, compared with what stops when the node is killed."""

import html
import json
import re
from itertools import cycle

import pika
import pytest
from msgspec.structs import replace

from brokers.cluster.restart_check import QuorumCheck, judge_restarts, run_quorum_check
from brokers.findings.current import get_current_findings
from brokers.polling.models import BrokerEvent
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.cluster import CriticalQueue
from brokers.rabbitmq.management.structs import Node, Queue
from dashboard.accounts.models import Role
from tests.integrations.cli.test_remote import warren
from tests.problems.system.test_poll_steps import poll
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.brokers import list_version_params
from tests.support.rabbitmq.local_cluster import LocalCluster
from tests.support.simulated.misbehaving import misbehaving_server, respond_with
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.pages import signed_in

__all__ = ["warren"]
A, B, C = NODES = [Node(name=name, running=True, uptime=3_600_000) for name in "abc"]
QUORUM = Queue(name="orders", type="quorum", members=[*"abc"], online=[*"abc"])
SINGLE = replace(QUORUM, members=["a"], online=["a"])
CLASSIC = Queue(name="mail", type="classic", node="a")
ARGUMENTS = {
    "classic": {},
    "quorum-1": {"x-queue-type": "quorum", "x-quorum-initial-group-size": 1},
    "quorum-2": {"x-queue-type": "quorum", "x-quorum-initial-group-size": 2},
    "quorum-3": {"x-queue-type": "quorum"},
    "stream-1": {"x-queue-type": "stream", "x-initial-cluster-size": 1},
    "stream-3": {"x-queue-type": "stream"},
}


@pytest.mark.parametrize(
    ("nodes", "queue", "verdicts"),
    [
        (NODES, QUORUM, "safe safe safe"),
        (NODES, replace(QUORUM, online=[*"ab"]), "unsafe unsafe safe"),
        (NODES, replace(QUORUM, members=None), "unknown unknown unknown"),
        (NODES, CLASSIC, "unsafe safe safe"),
        (NODES, replace(CLASSIC, exclusive=True), "safe safe safe"),
        (NODES, replace(CLASSIC, mirrors=["b"]), "unsafe safe safe"),
        (NODES, replace(CLASSIC, mirrors=["b"], synchronized_mirrors=["b"]), "safe safe safe"),
        ([A, B, replace(C, being_drained=True)], QUORUM, "unsafe unsafe safe"),
        ([A, B, replace(C, running=False)], CLASSIC, "unsafe unsafe down"),
        ([A, B, replace(C, uptime=None)], QUORUM, "unknown unknown safe"),
        ([A, B, replace(C, partitions=["a"])], QUORUM, "unknown unknown unknown"),
        ([A], replace(CLASSIC, exclusive=True), "unsafe"),
    ],
)
def test_verdicts(nodes, queue, verdicts):
    assert [check.verdict for check in judge_restarts(nodes, [queue])] == verdicts.split()


def test_others_wait_for_a_node_that_was_cut_off():
    assert [check.verdict for check in judge_restarts(NODES, [QUORUM], None, {"c"})] == ["unknown", "unknown", "safe"]


def test_unreadable_vhost_is_never_safe():
    assert {check.verdict for check in judge_restarts(NODES, [QUORUM], "payments")} == {"unknown"}


def test_allowing_unreplicated_queues_still_protects_a_quorum():
    pair = replace(QUORUM, members=[*"bc"], online=[*"bc"])
    checks = judge_restarts(NODES, [CLASSIC, pair], allow_unreplicated=True)
    assert [(check.verdict, len(check.queues)) for check in checks] == [("safe", 1), ("unsafe", 1), ("unsafe", 1)]


@pytest.mark.parametrize(
    ("nodes", "queue", "answered", "allow_unreplicated", "verdicts"),
    [
        (NODES, QUORUM, "a", False, "unsafe unknown unknown"),
        (NODES, QUORUM, "a", True, "unsafe unknown unknown"),
        (NODES, QUORUM, "", False, "unknown unknown unknown"),
        (NODES, SINGLE, "a", False, "unsafe safe safe"),
        (NODES, SINGLE, "a", True, "safe safe safe"),
        # The queue list explains these refusals, so the node that is already away stays safe.
        (NODES, replace(QUORUM, online=[*"ab"]), "a", False, "unsafe unsafe safe"),
        ([A, B, replace(C, being_drained=True)], QUORUM, "c", False, "unsafe unsafe safe"),
        # What RabbitMQ names is not in the queue list, like the metadata store.
        (NODES, replace(QUORUM, name="other"), "b", True, "unknown unsafe unknown"),
    ],
)
def test_rabbitmq_refusal_wins_for_the_node_that_answered(nodes, queue, answered, allow_unreplicated, verdicts):
    refusal = QuorumCheck(answered, (CriticalQueue(name="orders"),))
    checks = judge_restarts(nodes, [queue], allow_unreplicated=allow_unreplicated, quorum=refusal)
    assert [check.verdict for check in checks] == verdicts.split()


@pytest.mark.parametrize(("nodes", "refusing"), [("a", "a"), ("ab", ""), ("abc", "")])
def test_refusal_behind_a_round_robin_balancer_has_no_node(nodes, refusing):
    turns = cycle(nodes)

    def respond(talk, request):
        body = {"node": next(turns), "status": "failed", "queues": [{"name": "orders", "virtual_host": "/"}]}
        respond_with(body, 503 if "health" in request.path else 200)(talk, request)

    with misbehaving_server(respond) as server:
        check = run_quorum_check(Management(Endpoint(server.url)), next(turns))
    assert (check.node, [queue.name for queue in check.critical]) == (refusing, ["orders"])


def test_failed_quorum_check_is_never_safe():
    with misbehaving_server(respond_with("not RabbitMQ")) as server:
        failed = run_quorum_check(Management(Endpoint(server.url)), "a")
    checks = judge_restarts(NODES, [CLASSIC], quorum=failed)
    assert [check.verdict for check in checks] == ["unsafe", "unknown", "unknown"]
    assert checks[1].reason == f"RabbitMQ’s quorum check failed. {failed.error}"


@pytest.mark.gate
def test_page_and_api_need_the_whole_broker(db, broker):
    row = register_test_broker(broker)
    pk = row.pk
    viewer, tenant = make_user("viewer", Role.VIEWER), make_user("tenant", (Role.VIEWER, row, "shop"))
    [node] = make_api_client(viewer).get(f"/brokers/{pk}/restart-check")["nodes"]
    assert node["verdict"] == "unsafe"
    card = f"/brokers/{pk}/cluster/restart-check"
    assert "This is the only node" in signed_in(viewer).get(card, {"name": node["name"]}).text
    refresh = html.unescape(re.search(r'hx-get="([^"]+)"', signed_in(viewer).get(card).text)[1])
    assert signed_in(viewer).get(refresh).status_code == 204
    BrokerEvent.objects.create(broker=row, at_ms=1, kind="node_down")
    assert signed_in(viewer).get(refresh).status_code == 200
    assert signed_in(tenant).get(f"/api/v1/brokers/{pk}/restart-check").status_code == 403
    assert signed_in(tenant).get(card).status_code == 403


@pytest.mark.gate
@pytest.mark.django_db(transaction=True)
def test_unreadable_broker_is_an_error(warren):
    with misbehaving_server(respond_with("not RabbitMQ")) as server:
        make_broker("prod", management_url=server.url)
        assert warren("restart_check", "prod")[:2] == (2, "")


@pytest.fixture(params=list_version_params())
def cluster(request, tmp_path):
    cluster = LocalCluster(tmp_path, request.param)
    yield cluster
    cluster.stop()


def list_working_queues(node, names):
    """Return the queues that confirm a message. A queue without a majority never responds."""
    confirmed = set()

    def publish(channel, name):
        def record(frame):
            if isinstance(frame.method, pika.spec.Basic.Ack) and not returned:
                confirmed.add(name)

        returned = []
        channel.add_on_return_callback(lambda *_: returned.append(name))
        channel.confirm_delivery(record)
        channel.basic_publish("", name, b"x", mandatory=True)

    loop = pika.adapters.select_connection.IOLoop()
    for name in names:

        def open_channel(connection, name=name):
            connection.channel(on_open_callback=lambda channel: publish(channel, name))

        pika.SelectConnection(pika.URLParameters(node.amqp), open_channel, custom_ioloop=loop)
    loop.call_later(scale_timeout(2), loop.stop)
    loop.start()
    loop.close()
    return confirmed


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.django_db(transaction=True)
def test_verdict_matches_what_stops_with_each_node(cluster, warren):
    broker = cluster.start(3)
    row = register_test_broker(broker, "prod")
    first, second, third = cluster.nodes

    def declare(node, kinds):
        with pika.BlockingConnection(pika.URLParameters(node.amqp)) as connection:
            for kind in kinds:
                connection.channel().queue_declare(f"{kind}.{node.node}", durable=True, arguments=ARGUMENTS[kind])
        return {f"{kind}.{node.node}" for kind in kinds}

    def list_node_problems():
        poll(row.pk)
        return [(one.severity, one.title) for one in get_current_findings(row.pk).findings if one.kind == "node"]

    def list_stopped():
        return names - list_working_queues(first, names)

    def predict(node):
        [check] = json.loads(warren("restart_check", "prod", node.node, "--json")[1])["nodes"]
        return {queue["name"] for queue in check["queues"]}

    cluster.ctl("await_startup", number=3)
    names = declare(second, ["quorum-3", "stream-3"])
    wait_until(lambda: warren("restart_check", "prod")[0] == 0, 90, "every node is safe")
    assert warren("restart_check", "prod", "rabbit@typo")[0] == 2

    cluster.ctl("eval", "rabbit_maintenance:drain().", number=2)
    assert [warren("restart_check", "prod", node.node)[0] for node in cluster.nodes] == [1, 0, 1]
    cluster.kill(2)
    # The management API of 3.10 doesn't report maintenance mode.
    problem = ("notice", "Node in maintenance") if broker.release >= (3, 12) else ("warning", "Node down")
    wait_until(lambda: list_node_problems() == [problem], 60, f"the node has {problem}")
    wait_until(lambda: list_working_queues(first, names) == names, 60, "the queues fail over")
    assert "no quorum" in warren("restart_check", "prod", third.node)[1]
    cluster.restart(2)
    cluster.ctl("await_startup", number=2)

    names = names.union(*(declare(node, ARGUMENTS) for node in cluster.nodes))
    # The first node comes last, because Warren connects to it.
    for number, node, survivor in ((2, second, first), (3, third, first), (1, first, second)):
        wait_until(lambda: not list_stopped(), 60, f"every queue works before node {number} stops", list_stopped)
        wait_until(lambda: are_all_replicas_online(broker), 60, "every replica is online")
        expected = names - predict(node)
        assert 0 < len(expected) < len(names)
        cluster.kill(number)
        wait_until(lambda at=survivor, up=expected: list_working_queues(at, names) >= up, 60, "the others fail over")
        assert list_working_queues(survivor, names) == expected
        if node is not first:
            wait_until(lambda: list_node_problems() == [("critical", "Node down")], 60, "an outage")
            cluster.restart(number)


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.django_db(transaction=True)
def test_replica_that_cannot_vote_makes_no_node_safe(cluster, warren):
    broker = cluster.start(3)
    if broker.release < (3, 13):
        pytest.skip("Every replica votes before RabbitMQ 3.13.")
    register_test_broker(broker, "prod")
    first = cluster.nodes[0]

    def declare(kind):
        with pika.BlockingConnection(pika.URLParameters(first.amqp)) as connection:
            connection.channel().queue_declare(kind, durable=True, arguments=ARGUMENTS[kind])

    def check_nodes(*options):
        nodes = json.loads(warren("restart_check", "prod", "--json", *options)[1])["nodes"]
        return {node["name"]: node for node in nodes}

    def read_queue():
        return broker.api("GET", "queues/%2F/quorum-2")

    cluster.ctl("await_startup", number=3)
    declare("quorum-1")
    wait_until(lambda: warren("restart_check", "prod", "--allow-unreplicated")[0] == 0, 90, "every node is safe")
    assert check_nodes()[first.node]["verdict"] == "unsafe"

    declare("quorum-2")
    [third] = {node.node for node in cluster.nodes} - set(
        wait_until(lambda: read_queue().get("members"), 30, "members")
    )
    broker.api("POST", "queues/quorum/%2F/quorum-2/replicas/add", {"node": third, "membership": "non_voter"})
    wait_until(lambda: len(read_queue().get("online", ())) == 3, 60, "RabbitMQ lists three replicas as online")
    wait_until(lambda: "no voting replica" in check_nodes("--allow-unreplicated")[first.node]["reason"], 30, "refusal")
    checks = check_nodes("--allow-unreplicated")
    assert [checks[node.node]["verdict"] for node in cluster.nodes] == ["unsafe", "unknown", "unknown"]
    assert [queue["name"] for queue in checks[first.node]["queues"]] == ["quorum-2", "quorum-1"]

    # Behind a load balancer, the requests before and after the check can reach different nodes.
    api = Management(Endpoint(first.management, first.username, first.password))
    assert run_quorum_check(api, first.node).node == first.node
    unattributed = run_quorum_check(api, third)
    assert (unattributed.node, len(unattributed.critical)) == ("", 2)

    assert list_working_queues(first, ["quorum-2"])
    cluster.kill(1)
    assert not list_working_queues(cluster.nodes[1], ["quorum-2"])


def are_all_replicas_online(broker):
    replicated = [queue for queue in broker.api("GET", "queues") if queue["type"] != "classic"]
    return all(queue.get("members") and set(queue["members"]) == set(queue["online"]) for queue in replicated)

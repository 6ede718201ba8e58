"""Compares what applications see with and without a tap, on RabbitMQ 3.10 and the production profile."""

import json
import random
import signal
import time
from collections import Counter
from contextlib import ExitStack, contextmanager

import pytest

from brokers.messages.models import load_queue_protocol
from brokers.messages.tap import consumer, slots
from brokers.messages.tap import queue as tap_queue
from brokers.registry.services import add_broker
from brokers.registry.settings import BrokerInput
from dashboard.accounts.rights import Role
from tests.messages.tap.support import (
    Publisher,
    as_member,
    declare_orders,
    list_leftovers,
    list_tap_bindings,
    list_tap_queues,
    publish,
    read_bodies,
    run_tail,
    set_policy,
    set_tracing,
    watch,
)
from tests.support.builders import make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.local_cluster import LocalCluster
from tests.support.rabbitmq.own_broker import run_own_broker, run_production_broker
from tests.support.rabbitmq.versions import VERSIONS
from tests.support.servers.certificates import make_certificate
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.dashboard_server import free_port

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

TYPES = ["direct", "topic", "topic", "fanout", "headers", "x-consistent-hash"]
KEYS = ["a", "b", "a.b", "b.a", "a.a.b", ""]
EXCHANGES = [f"x{number}" for number in range(6)]
QUEUES = ["full0", "full1", "app0", "app1", "app-expiring"]
CATCH_ALL = {"max-length": 5, "overflow": "reject-publish", "dead-letter-exchange": "dlx"}


@pytest.fixture(scope="module", params=["3.10", "production"])
def node(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp("tap") / "rabbitmq"
    plugins = ["rabbitmq_consistent_hash_exchange", "rabbitmq_federation_management"]
    is_old = request.param == "3.10"
    with run_own_broker("3.10", folder, plugins=plugins) if is_old else run_production_broker(folder) as broker:
        yield broker


@contextmanager
def open_vhost(node, *, is_traced=True, **catch_all):
    """Yield a vhost and a channel. A catch-all policy nacks and dead-letters, except on the queues named below."""
    vhost = node.make_vhost()
    set_tracing(node, vhost, on=is_traced)
    set_policy(node, vhost, CATCH_ALL | catch_all)
    set_policy(node, vhost, {"max-length": 10**6}, name="apps", pattern="^(app|dead|work|wait)", priority=6)
    try:
        with node.connect(vhost) as connection:
            channel = connection.channel()
            channel.exchange_declare("dlx", "fanout")
            channel.queue_declare("dead", durable=True)
            channel.queue_bind("dead", "dlx")
            yield vhost, channel
    finally:
        node.delete_vhost(vhost)


def count(channel, queue):
    return channel.queue_declare(queue, passive=True).method.message_count


def generate_headers(rng):
    return {name: rng.choice(["1", 1, True]) for name in rng.sample(["h", "i", "x-j"], rng.randint(0, 2))}


def declare_topology(channel, rng):
    types = {name: rng.choice(TYPES) for name in EXCHANGES}
    for name, kind in types.items():
        arguments = {"alternate-exchange": rng.choice(EXCHANGES)} if rng.random() < 0.3 else None
        channel.exchange_declare(name, kind, auto_delete=rng.random() < 0.15, arguments=arguments)
    for name in QUEUES:
        # A quorum queue enforces its limits asynchronously, so two runs would differ even without a tap.
        arguments = {} if name in {"app0", "app1"} else {"x-queue-type": "classic"}
        if name == "app-expiring":
            arguments |= {"x-message-ttl": 0, "x-dead-letter-exchange": "dlx"}
        channel.queue_declare(name, durable=True, arguments=arguments)
    for _ in range(16):
        exchange = rng.choice(EXCHANGES)
        key = "1" if types[exchange] == "x-consistent-hash" else rng.choice([*KEYS, "a.*", "#.b", "*", "#"])
        arguments = generate_headers(rng) | {"x-match": rng.choice(["all", "any", "all-with-x", "any-with-x"])}
        if rng.random() < 0.3:
            channel.exchange_bind(rng.choice(EXCHANGES), exchange, key, arguments)
        else:
            channel.queue_bind(rng.choice(QUEUES), exchange, key, arguments)


def play(node, here, seed, *, tapped):
    """Return each publish's outcome, each queue's messages, and the taps. Nobody reads the taps meanwhile."""
    rng = random.Random(seed)
    overflow = rng.choice(["reject-publish", "reject-publish-dlx", "drop-head"])
    with open_vhost(node, is_traced=tapped, overflow=overflow) as (vhost, channel), ExitStack() as stack:
        declare_topology(channel, rng)
        channel.confirm_delivery()
        targets = dict.fromkeys([*QUEUES, "dead"], "queue") | dict.fromkeys(EXCHANGES, "exchange") if tapped else {}
        taps = {name: stack.enter_context(watch(here, vhost, name, kind)) for name, kind in targets.items()}
        outcomes = []
        for number in range(200):
            headers = generate_headers(rng) | ({"CC": [rng.choice(KEYS)]} if rng.random() < 0.2 else {})
            outcomes.append(publish(channel, rng.choice(EXCHANGES), rng.choice(KEYS), b"%d" % number, headers))
        assert not [tap.end_reason for tap in taps.values() if tap.has_started and tap.ended.is_set()]
        for tap in taps.values():
            tap.stop()
        stack.close()
        assert not list_leftovers(node, vhost)
        time.sleep(0.5)  # dead-lettering is not confirmed
        held = {
            name: sorted(channel.basic_get(name, auto_ack=True)[2] for _ in range(count(channel, name)))
            for name in [*QUEUES, "dead"]
        }
    return outcomes, held, {name: tap for name, tap in taps.items() if tap.has_started}


def test_generated_topologies_behave_the_same_with_taps(node, monkeypatch, caplog):
    caplog.set_level("ERROR", "pika")
    monkeypatch.setattr(slots, "MAX_TAPS", 20)
    here = register_test_broker(node)
    totals = Counter()
    for seed in range(20):
        outcomes, held, taps = play(node, here, seed, tapped=True)
        assert (outcomes, held) == play(node, here, seed, tapped=False)[:2], seed
        for name in ("app0", "app1"):
            assert sorted(read_bodies(taps[name], 0)) == held[name], (seed, name)
        totals.update(outcomes)
        totals.update(taps=len(taps), copies=sum(tap.buffer.received for tap in taps.values()))
        totals.update(dead_letters=len(held.pop("dead")), deliveries=sum(map(len, held.values())))
    print(node.version, dict(totals))
    assert all(totals[name] > 100 for name in ("returned", "nacked", "dead_letters", "deliveries", "copies"))


@pytest.mark.parametrize("is_guarded", [True, False])
def test_federation_does_not_start(node, monkeypatch, is_guarded):
    if not is_guarded:
        monkeypatch.setattr(tap_queue, "build_queue_arguments", lambda _: ())
    with open_vhost(node, **{"federation-upstream-set": "all"}) as (vhost, channel), open_vhost(node) as (upstream, _):
        uri = f"{node.amqp.rpartition('/')[0]}/{upstream}"
        node.api("PUT", f"parameters/federation-upstream/{vhost}/up", {"value": {"uri": uri}})
        declare_orders(channel)
        with watch(register_test_broker(node), vhost) as session:
            assert session.has_started
            channel.queue_declare("federated", durable=True, arguments={"x-queue-type": "classic"})
            wait_until(lambda: node.api("GET", f"queues/{upstream}/federated", expect=(404,)), 20, "federation runs")
            links = str(node.api("GET", f"federation-links/{vhost}"))
        assert ("warren.tap." not in links) is is_guarded
        node.api("DELETE", f"parameters/federation-upstream/{vhost}/up")


def test_starting_and_stopping_causes_no_nack(node):
    here = register_test_broker(node)
    with open_vhost(node) as (vhost, channel):
        declare_orders(channel)
        with Publisher(node.amqp, vhost) as publisher:
            for _ in range(10):
                with watch(here, vhost) as session:
                    publisher.wait_for("confirmed", 100)
                assert session.buffer.received
        assert publisher.counts["published"] == publisher.counts["confirmed"] == count(channel, "work")


def test_stalled_viewer_makes_the_tap_unbind_between_samples(node):
    with open_vhost(node) as (vhost, channel):
        declare_orders(channel)
        with watch(register_test_broker(node), vhost) as session, Publisher(node.amqp, vhost) as publisher:
            wait_until(lambda: not list_tap_bindings(node, vhost), 120, "the tap unbinds")
            wait_until(lambda: list_tap_bindings(node, vhost), 30, "the tap binds again")
        assert session.tap.sampler.unbound_s >= 5
        assert publisher.counts["published"] == publisher.counts["confirmed"] == count(channel, "work")


@pytest.mark.parametrize("protocol", ["0-9-1", "1.0"])
def test_stream_tap_keeps_up_over_tls_and_stops_if_it_cannot(tmp_path, monkeypatch, protocol):
    ca = make_certificate("Test CA", authority=True)
    pair = make_certificate("rabbit", "127.0.0.1", signed_by=ca)
    port = free_port()
    config = [f"listeners.ssl.1 = 127.0.0.1:{port}"]
    for name, pem in {"cacertfile": ca.cert_pem, "certfile": pair.cert_pem, "keyfile": pair.key_pem}.items():
        (tmp_path / name).write_text(pem)
        config.append(f"ssl_options.{name} = {tmp_path / name}")
    with run_own_broker(VERSIONS[-1], tmp_path / "rabbitmq", config="\n".join(config)) as broker:
        tls = {"amqp_urls": (f"amqps://127.0.0.1:{port}",), "ca_pem": ca.cert_pem}
        here = add_broker(BrokerInput(name="tls", **broker.warren_settings, **tls))
        declare_orders(broker.connect().channel(), **{"x-queue-type": "stream"})
        load_queue_protocol(here.pk, "/", "work").save_changes(chosen=protocol)
        with watch(here, "/") as session:
            assert session.tap.source.protocol == protocol
            with Publisher(broker.amqp, "/") as publisher:
                publisher.wait_for("confirmed", 8000)
            wait_until(lambda: session.buffer.received == publisher.counts["published"], 3, "the tap has all")
        monkeypatch.setattr(consumer, "_STREAM_PREFETCH", 2)
        with watch(here, "/") as session, Publisher(broker.amqp, "/"):
            assert session.ended.wait(scale_timeout(30))
        assert session.end_reason.startswith("Messages arrived faster")


@contextmanager
def run_warren(make_dashboard, settings):
    server = make_dashboard(environment={"WARREN_BROKER_CONFIG": json.dumps([{"name": "shop", **settings}])})
    try:
        yield server
    finally:
        server.stop()


@pytest.mark.faults
def test_killed_or_frozen_warren_leaves_nothing(node, make_dashboard):
    with open_vhost(node) as (vhost, channel), run_warren(make_dashboard, node.warren_settings) as server:
        declare_orders(channel)
        for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGKILL, signal.SIGKILL, signal.SIGSTOP):
            with run_tail(server, "shop", vhost, "work") as tail, Publisher(node.amqp, vhost) as publisher:
                tail.send_signal(number)
                began = time.monotonic()
                wait_until(lambda: not list_leftovers(node, vhost), 60, "the tap's queue is gone")
                delay = time.monotonic() - began
                publisher.wait_for("confirmed")
            counts = publisher.counts
            print(node.version, f"{number.name}: {dict(counts)}, queue gone after {delay:.1f} s")
            assert channel.queue_purge("work").method.message_count == counts["published"]
            assert (counts["returned"], count(channel, "dead"), list_tap_bindings(node, vhost)) == (0, 0, [])
            assert not counts["nacked"]


@pytest.mark.faults
@pytest.mark.parametrize("version", [VERSIONS[0], VERSIONS[-1]])
def test_cluster_shows_which_nodes_trace_and_survives_the_loss_of_the_taps_node(version, tmp_path):
    cluster = LocalCluster(tmp_path / "cluster", version)
    try:
        first = cluster.start(3)
        vhost = first.make_vhost()
        channel = declare_orders(first.connect(vhost).channel(), **{"x-queue-type": "quorum"})
        set_tracing(first, vhost)
        third = cluster.nodes[2]
        here = add_broker(
            BrokerInput(name="shop", **first.warren_settings, amqp_urls=(f"amqp://127.0.0.1:{third.amqp_port}",))
        )
        member = make_user("olga", (Role.ADMINISTRATOR, here, vhost))
        with watch(here, vhost) as session, watch(here, vhost, **as_member(member)) as limited:
            assert {queue["node"] for queue in list_tap_queues(first, vhost)} == {third.node}
            with Publisher(first.amqp, vhost) as publisher:
                wait_until(lambda: session.buffer.received and limited.buffer.received, 20, "copies arrive")
                assert session.describe().blind_spots[1].endswith(f"1 of 3 nodes: {cluster.nodes[0].node}.")
                assert limited.describe().blind_spots[1].endswith("1 of 3 nodes.")
                cluster.kill(3)
                assert session.ended.wait(scale_timeout(60))
                publisher.wait_for("confirmed", 3000)
        assert publisher.counts["published"] == publisher.counts["confirmed"] == count(channel, "work")
        cluster.restart(3)
        wait_until(lambda: not list_leftovers(first, vhost), 60, "the tap's queue is gone")
    finally:
        cluster.stop()

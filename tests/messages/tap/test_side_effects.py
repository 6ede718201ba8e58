"""Compares what applications see with and without a tap, on RabbitMQ 3.10 and the production profile."""

from __future__ import annotations

import json
import random
import signal
import time
from collections import Counter
from contextlib import ExitStack, contextmanager

import pytest

from brokers.messages.tap import consumer, slots, source
from brokers.messages.tap import queue as tap_queue
from brokers.registry.services import BrokerInput, add_broker
from tests.messages.tap.support import (
    Publisher,
    declare_orders,
    list_leftovers,
    list_tap_bindings,
    list_tap_queues,
    publish,
    read_bodies,
    read_safety_copies,
    run_tail,
    set_policy,
    watch,
)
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
def open_vhost(node, **catch_all):
    """Yield a vhost and a channel. A catch-all policy nacks and dead-letters, except on the queues named below."""
    vhost = node.make_vhost()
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
    with open_vhost(node, overflow=overflow) as (vhost, channel), ExitStack() as stack:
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
        for name in {"app0", "app1", "dead"} & set(taps):
            if not taps[name].tap.source.selection.skipped:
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


@pytest.mark.parametrize("is_guarded", [True, False])
def test_message_that_is_held_in_a_dead_letter_cycle_stays(node, monkeypatch, is_guarded):
    if not is_guarded:
        monkeypatch.setattr(source, "find_cycle_bindings", lambda *_: frozenset())
    with open_vhost(node) as (vhost, channel):
        expiring = {"x-queue-type": "quorum", "x-message-ttl": 10}
        declare_orders(channel, **expiring, **{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "wait"})
        safely = {"x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish"}
        back = {"x-dead-letter-exchange": "amq.direct", "x-dead-letter-routing-key": "retry"}
        channel.queue_declare("wait", durable=True, arguments=expiring | safely | back)
        with watch(register_test_broker(node), vhost) as session:
            channel.queue_bind("work", "amq.direct", "retry")
            time.sleep(7)  # until the next full check
            publish(channel, "orders", "order.new")

            def has_expected_counts():
                held = node.api("GET", f"queues/{vhost}/wait").get("messages")
                return (held, session.buffer.received) == ((1, 1) if is_guarded else (0, 2))

            wait_until(has_expected_counts, 30, "the message is held, or else passed to the tap")
            time.sleep(6)  # The next statistics must show the same.
            assert has_expected_counts()


def test_removed_binding_is_followed_during_confirmed_publishing(node):
    with open_vhost(node) as (vhost, channel):
        declare_orders(channel)
        with watch(register_test_broker(node), vhost), Publisher(node.amqp, vhost) as publisher:
            channel.queue_unbind("work", "orders", "order.*")
            began = time.monotonic()
            publisher.wait_for("returned", 1)
            delay = time.monotonic() - began
            assert not list_tap_bindings(node, vhost)
        counts = publisher.counts
        not_returned = counts["published"] - counts["returned"] - count(channel, "work")
    print(node.version, f"binding removed: {dict(counts)}, {not_returned} not returned within {delay:.2f} s")
    assert not counts["nacked"]
    assert not_returned < 3000
    assert len(read_safety_copies()) >= not_returned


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
        assert not session.tap.source.interrupted
        assert publisher.counts["published"] == publisher.counts["confirmed"] == count(channel, "work")


def test_stream_tap_keeps_up_over_tls_and_stops_if_it_cannot(tmp_path, monkeypatch):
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
        with watch(here, "/") as session:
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
            # Only messages that are in flight while RabbitMQ deletes a bound queue can be nacked.
            assert counts["nacked"] <= (0 if number in {signal.SIGTERM, signal.SIGHUP} else 200)


@pytest.mark.faults
@pytest.mark.parametrize(
    ("version", "also_killed"),
    [(VERSIONS[0], "nothing"), (VERSIONS[-1], "nothing"), (VERSIONS[-1], "the command"), (VERSIONS[-1], "the API")],
)
def test_publishers_recover_from_the_loss_of_the_taps_node(version, also_killed, tmp_path, make_dashboard):
    cluster = LocalCluster(tmp_path / "cluster", version)
    try:
        first = cluster.start(3)
        vhost = first.make_vhost()
        channel = declare_orders(first.connect(vhost).channel(), **{"x-queue-type": "quorum"})
        settings = first.warren_settings
        if also_killed == "the API":
            third = cluster.nodes[2]
            settings |= {"management_url": third.management, "amqp_urls": [f"amqp://127.0.0.1:{third.amqp_port}"]}
        with run_warren(make_dashboard, settings) as server, run_tail(server, "shop", vhost, "work") as tail:
            assert "the tap’s node fails" in tail.preamble
            assert [queue["node"] for queue in list_tap_queues(first, vhost)] == [cluster.nodes[2].node]
            with Publisher(first.amqp, vhost) as publisher:
                publisher.wait_for("confirmed", 5000)  # until the first poll has found the other nodes
                if also_killed == "the command":
                    tail.send_signal(signal.SIGSTOP)
                cluster.kill(3)
                if also_killed == "the command":
                    tail.kill()
                assert tail.wait(scale_timeout(60))
                publisher.wait_for("confirmed", 3000)
        times = publisher.nacked_at or [0]
        print(
            version,
            f"killed the node and {also_killed}: {dict(publisher.counts)}, nacks for {times[-1] - times[0]:.2f} s",
        )
        assert count(channel, "work") == publisher.counts["published"]
        assert not list_tap_bindings(first, vhost)
        assert publisher.counts["nacked"] < (10_000 if also_killed == "nothing" else 60_000)
        cluster.restart(3)
        wait_until(lambda: not list_leftovers(first, vhost), 60, "the tap's queue is gone")
    finally:
        cluster.stop()

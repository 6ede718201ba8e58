"""The flow probe on a real broker: what a round tells, and that it leaves nothing behind."""

import re
import socket
from html import unescape

import pytest
from django.test import Client

from brokers.leases import now_ms
from brokers.probe import flow, services
from brokers.probe.last_round import last_figures
from brokers.probe.models import ProbePlan, ProbeRound
from brokers.probe.services import Probe
from brokers.rabbitmq.management import Management
from brokers.rabbitmq.structs import Node
from brokers.registry import services as registry
from brokers.registry.connections import amqp_address, http_clients
from brokers.registry.details import VhostDetail
from brokers.registry.settings import BrokerInput
from brokers.series.metrics import Kind
from dashboard.accounts import tokens
from dashboard.accounts.models import AuditEntry, Role
from tests.support.builders import Seen, append_snapshot, make_broker, make_user
from tests.support.collected import wait_until
from tests.support.letters import watched

pytestmark = pytest.mark.django_db(transaction=True)


def queues(row, vhost):
    found = http_clients(row)
    return Management(found.endpoint, client=found.management).queue_definitions(vhost)


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
@pytest.mark.parametrize("protocol", flow.PROTOCOLS)
def test_a_message_goes_all_the_way_and_leaves_nothing(broker, vhost, queue_type, protocol):
    row = watched(broker)
    (one,) = services.probe(row, Probe(vhost, queue_type, protocol))
    if protocol == "1.0" and broker.release < (4,):
        assert one.failed == "open"
        assert "RabbitMQ 4.0 or later" in one.remedy
        return
    assert one.failed == "", one.sentence
    assert [step for step, _, _ in one.steps] == [step.value for step in flow.Step]
    ends = [began + took for _, began, took in one.steps]
    assert ends == sorted(ends)
    assert ends[-1] <= one.took_ms
    assert queues(row, vhost) == []


def test_a_step_that_fails_is_named_with_what_the_broker_says(any_broker, vhost):
    row = watched(any_broker)
    (one,) = services.probe(row, Probe(f"{vhost}-not-there", "classic"))
    assert (one.failed, [step for step, _, _ in one.steps]) == ("open", ["connect"])
    assert f"{vhost}-not-there" in one.sentence
    assert not one.not_set_up


def test_the_broker_deletes_what_a_killed_round_leaves(any_broker, vhost, monkeypatch):
    row = watched(any_broker)
    monkeypatch.setattr(flow, "_UNUSED_MS", 3_000)
    monkeypatch.setattr(flow.Channel, "consume", lambda channel, _: channel.connection.drop())
    one = flow.run(amqp_address(row, vhost), "classic")
    assert one.failed is flow.Step.DELIVER
    wait_until(lambda: not queues(row, vhost), 60, "the queue of the probe to expire")


def test_the_page_probes_and_shows_each_step(any_broker, vhost):
    row = watched(any_broker)
    append_snapshot(row, {Kind.VHOST: [Seen("", vhost, {"ready": 0}, VhostDetail())]})
    client, address = Client(), f"/brokers/{row.pk}/probe"
    client.force_login(make_user("root", Role.ADMINISTRATOR))
    assert "No probes in the last" in words(client.get(address))
    assert client.post(address, {"act": "now", "vhost": vhost, "queue_type": "classic"}).status_code == 302
    said = words(client.get(address))
    assert "Passed" in said
    assert "Create alert" in said
    assert all(step.value.capitalize() in said for step in flow.Step)
    assert AuditEntry.objects.get(action="probe.run").outcome == "done"

    client.post(address, {"act": "plan", "vhost": vhost, "queue_type": "classic"})
    [canary] = services.probe_due()
    canary.join()
    assert not services.probe_due()  # a minute has not passed
    assert ProbeRound.objects.count() == 2
    client.post(address, {"act": "stop"})
    assert not ProbePlan.objects.exists()


def test_the_api_probes_and_lists(any_broker, vhost):
    row, user = watched(any_broker), make_user("root", Role.ADMINISTRATOR)
    token, _ = tokens.create(user, "test")
    asked = {"headers": {"Authorization": f"Bearer {token}"}, "content_type": "application/json"}
    address = f"/api/v1/brokers/{row.pk}/probe"
    (one,) = Client().post(address, {"vhost": vhost, "queue_type": "quorum"}, **asked).json()
    assert (one["failed"], len(one["steps"])) == (None, len(flow.Step))
    assert Client().get(address, **asked).json()["items"] == [one]


def test_a_viewer_reads_and_does_not_probe(any_broker, vhost):
    row = watched(any_broker)
    client, address = Client(), f"/brokers/{row.pk}/probe"
    client.force_login(make_user("vera", Role.VIEWER))
    assert "Probe now" not in words(client.get(address))
    assert client.post(address, {"act": "now", "vhost": vhost, "queue_type": "classic"}).status_code == 403
    assert not ProbeRound.objects.exists()


def test_a_refused_permission_is_not_an_outage(broker, vhost):
    name, password = broker.make_watcher()
    monitoring = {"management_url": broker.management, "username": broker.username, "password": broker.password}
    row = registry.add(BrokerInput(name="shop", acting_username=name, acting_password=password, **monitoring))
    cases = [
        (None, "open", "no permissions"),
        (("", "", ""), "declare", flow.PREFIX),
        ((".*", "", ""), "bind", "refused access to queue"),
        ((".*", ".*", ""), "bind", "refused access to exchange “amq.direct”"),
    ]
    try:
        for permissions, step, reason in cases:
            if permissions:
                body = dict(zip(("configure", "write", "read"), permissions, strict=True))
                broker.api("PUT", f"permissions/{vhost}/{name}", body)
            for protocol in protocols(broker):
                (one,) = services.probe(row, Probe(vhost, "classic" if permissions else "quorum", protocol))
                assert (one.failed, one.not_set_up) == (step, True), one.sentence
                assert reason in one.sentence
                assert f"vhost “{vhost}”" in one.sentence
                assert last_figures(row.pk, now_ms()) == {}
    finally:
        broker.delete_user(name)
    client = Client()
    client.force_login(make_user("root", Role.ADMINISTRATOR))
    page = words(client.get(f"/brokers/{row.pk}/probe"))
    assert "Probe not set up" in page
    assert "fails" not in page


def test_quorum_rounds_reuse_names_without_sharing_a_queue(broker, vhost, monkeypatch):
    address, names, reserve = amqp_address(watched(broker), vhost), [], flow._reserve_name
    monkeypatch.setattr(flow, "_reserve_name", lambda *args: names.append(reserve(*args)) or names[-1])
    for protocol in protocols(broker) * 2:
        assert flow.run(address, "quorum", protocol=protocol).sentence == ""
    ((queue, lock),) = set(names)

    with broker.connect(vhost) as other_round:
        channel = other_round.channel()
        channel.queue_declare(lock, exclusive=True)
        channel.queue_declare(queue, durable=True)
        # Several times: over AMQP 1.0, the refused lock ends a session, and the next one races with its cleanup.
        for protocol in protocols(broker) * 5:
            assert flow.run(address, "quorum", protocol=protocol).sentence == ""
            assert names[-1][0] != queue
        channel.queue_declare(queue, passive=True)
        channel.queue_delete(lock)
    # The other round's queue is a leftover now.
    assert flow.run(address, "quorum").sentence == ""
    assert names[-1][0] == queue


def test_each_entered_address_is_probed_and_tls_never_falls_back(any_broker, vhost):
    row = watched(any_broker)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        row.amqp_urls = f"{amqp_address(row, vhost).url}\namqp://127.0.0.1:{closed.getsockname()[1]}"
        row.revision += 1
        assert [result.failed for result in services.probe(row, Probe(vhost, "classic"))] == ["", "connect"]
    (result,) = services.probe(row, Probe(vhost, "classic", tls=True))
    assert "No AMQP listener with TLS" in result.sentence


def test_a_node_that_is_down_fails_at_connect(any_broker, vhost, monkeypatch):
    # benchmarks/probe_faults.py kills a real one.
    monkeypatch.setattr(Management, "nodes", lambda _: [Node(name="rabbit@two", running=False)])
    down, running = services.probe(watched(any_broker), Probe(vhost, "classic"))
    assert (down.address, down.failed, running.failed) == ("rabbit@two", "connect", "")


def test_a_person_limited_to_a_vhost_sees_no_host(client):
    row = make_broker()
    failure = {"failed": "connect", "address": "rabbit@secret", "sentence": "rabbit@secret is down."}
    ProbeRound.objects.create(broker=row, at_ms=now_ms(), vhost="mine", took_ms=0, **failure)
    client.force_login(make_user("vera", (Role.VIEWER, row, "mine")))
    for path in (f"/brokers/{row.pk}/probe", f"/api/v1/brokers/{row.pk}/probe"):
        text = client.get(path).content.decode()
        assert "This step failed" in text
        assert "secret" not in text


def protocols(broker):
    return flow.PROTOCOLS if broker.release >= (4,) else flow.PROTOCOLS[:1]


def words(answer):
    page = answer.content.decode()
    return " ".join(unescape(re.sub(r"<[^>]+>", " ", page[page.index("<main") :])).split())

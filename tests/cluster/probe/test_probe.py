"""Tests for the flow probe on a real broker: results and cleanup."""

import re
import socket
from html import unescape

import pytest
from django.test import Client

from brokers.cluster.probe import flow, services
from brokers.cluster.probe.last_round import get_probe_metrics
from brokers.cluster.probe.models import ProbePlan, ProbeRound
from brokers.cluster.probe.services import ProbeSettings
from brokers.core.clock import now_ms
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.structs import Node
from brokers.registry import services as registry
from brokers.registry.connections import get_amqp_address, get_http_clients
from brokers.registry.details import VhostDetail
from brokers.registry.settings import BrokerInput
from dashboard.accounts import tokens
from dashboard.accounts.models import AuditEntry, Role
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.waiting import wait_until
from tests.support.warren.pages import read_html

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True), pytest.mark.amqp10]


def list_queues(row, vhost):
    found = get_http_clients(row)
    return Management(found.endpoint, client=found.management).list_queue_definitions(vhost)


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
@pytest.mark.parametrize("protocol", flow.PROTOCOLS)
def test_probe_completes_every_step_and_cleans_up(broker, vhost, queue_type, protocol):
    row = register_test_broker(broker)
    (one,) = services.probe_broker(row, ProbeSettings(vhost, queue_type, protocol))
    if protocol == "1.0" and broker.release < (4,):
        assert one.failed == "open"
        assert "RabbitMQ 4.0 or later" in one.remedy
        return
    assert one.failed == "", one.detail
    assert [step for step, _, _ in one.steps] == [step.value for step in flow.Step]
    ends = [began + took for _, began, took in one.steps]
    assert ends == sorted(ends)
    assert ends[-1] <= one.took_ms
    assert list_queues(row, vhost) == []


def test_failed_step_is_reported_with_broker_error(any_broker, vhost):
    row = register_test_broker(any_broker)
    (one,) = services.probe_broker(row, ProbeSettings(f"{vhost}-not-there", "classic"))
    assert (one.failed, [step for step, _, _ in one.steps]) == ("open", ["connect"])
    assert f"{vhost}-not-there" in one.detail
    assert not one.not_set_up


def test_abandoned_probe_queue_expires(any_broker, vhost, monkeypatch):
    row = register_test_broker(any_broker)
    monkeypatch.setattr(flow, "_UNUSED_MS", 3_000)
    monkeypatch.setattr(flow.Channel, "consume", lambda channel, _: channel.connection.abort())
    one = flow.run_probe(get_amqp_address(row, vhost), "classic")
    assert one.failed is flow.Step.DELIVER
    wait_until(lambda: not list_queues(row, vhost), 60, "the queue of the probe to expire")


def test_probes_can_be_run_and_scheduled_from_the_page(any_broker, vhost):
    row = register_test_broker(any_broker)
    append_snapshot(row, {Kind.VHOST: [SnapshotObject("", vhost, {"ready": 0}, VhostDetail())]})
    client, address = Client(), f"/brokers/{row.pk}/probe"
    client.force_login(make_user("root", Role.ADMINISTRATOR))
    assert "No probes in the last" in get_page_text(client.get(address))
    assert client.post(address, {"act": "now", "vhost": vhost, "queue_type": "classic"}).status_code == 302
    said = get_page_text(client.get(address))
    assert "Passed" in said
    assert "Add alert rule" in said
    assert all(step.value.capitalize() in said for step in flow.Step)
    assert AuditEntry.objects.get(action="probe.run").outcome == "done"

    client.post(address, {"act": "plan", "vhost": vhost, "queue_type": "classic"})
    services.run_scheduled_probe(row.pk)
    services.run_scheduled_probe(row.pk)  # a minute has not passed
    assert ProbeRound.objects.count() == 2
    client.post(address, {"act": "stop"})
    assert not ProbePlan.objects.exists()


def test_api_runs_and_lists_probes(any_broker, vhost):
    row, user = register_test_broker(any_broker), make_user("root", Role.ADMINISTRATOR)
    token, _ = tokens.create_token(user, "test")
    asked = {"headers": {"Authorization": f"Bearer {token}"}, "content_type": "application/json"}
    address = f"/api/v1/brokers/{row.pk}/probe"
    (one,) = Client().post(address, {"vhost": vhost, "queue_type": "quorum"}, **asked).json()
    assert (one["failed"], len(one["steps"])) == (None, len(flow.Step))
    assert Client().get(address, **asked).json()["items"] == [one]


def test_manual_probe_changes_no_metric(any_broker, vhost, client):
    """Problems and alert rules see probes only through these metrics."""
    row = register_test_broker(any_broker)
    client.force_login(make_user("root", Role.ADMINISTRATOR))

    def submit(action, name):
        client.post(f"/brokers/{row.pk}/probe", {"act": action, "vhost": name, "queue_type": "classic"})

    submit("now", f"{vhost}-typo")
    assert get_probe_metrics(row.pk, now_ms()) == {}
    submit("plan", f"{vhost}-typo")
    services.run_scheduled_probe(row.pk)
    submit("now", vhost)
    assert [one.failed for one in ProbeRound.objects.order_by("pk")] == ["open", "open", ""]
    assert get_probe_metrics(row.pk, now_ms()) == {"probe_failed": 1}


def test_viewer_cannot_run_a_probe(any_broker, vhost):
    row = register_test_broker(any_broker)
    client, address = Client(), f"/brokers/{row.pk}/probe"
    client.force_login(make_user("vera", Role.VIEWER))
    assert "Probe now" not in get_page_text(client.get(address))
    assert client.post(address, {"act": "now", "vhost": vhost, "queue_type": "classic"}).status_code == 403
    assert not ProbeRound.objects.exists()


def test_permission_error_is_not_reported_as_an_outage(broker, vhost):
    name, password = broker.make_monitoring_user()
    monitoring = {"management_url": broker.management, "username": broker.username, "password": broker.password}
    row = registry.add_broker(BrokerInput(name="shop", acting_username=name, acting_password=password, **monitoring))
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
            for protocol in list_supported_protocols(broker):
                (one,) = services.probe_broker(
                    row, ProbeSettings(vhost, "classic" if permissions else "quorum", protocol)
                )
                assert (one.failed, one.not_set_up) == (step, True), one.detail
                assert reason in one.detail
                assert f"vhost “{vhost}”" in one.detail
                assert get_probe_metrics(row.pk, now_ms()) == {}
    finally:
        broker.delete_user(name)
    client = Client()
    client.force_login(make_user("root", Role.ADMINISTRATOR))
    page = get_page_text(client.get(f"/brokers/{row.pk}/probe"))
    assert "Probe not set up" in page
    assert "fails" not in page


def test_concurrent_probes_never_share_a_quorum_queue(broker, vhost, monkeypatch):
    address, names, reserve = get_amqp_address(register_test_broker(broker), vhost), [], flow._reserve_queue_name
    monkeypatch.setattr(flow, "_reserve_queue_name", lambda *args: names.append(reserve(*args)) or names[-1])
    for protocol in list_supported_protocols(broker) * 2:
        assert flow.run_probe(address, "quorum", protocol=protocol).detail == ""
    ((queue, lock),) = set(names)

    with broker.connect(vhost) as other_round:
        channel = other_round.channel()
        channel.queue_declare(lock, exclusive=True)
        channel.queue_declare(queue, durable=True)
        # Several times: over AMQP 1.0, the refused lock ends a session, and the next one races with its cleanup.
        for protocol in list_supported_protocols(broker) * 5:
            assert flow.run_probe(address, "quorum", protocol=protocol).detail == ""
            assert names[-1][0] != queue
        channel.queue_declare(queue, passive=True)
        channel.queue_delete(lock)
    # The other round's queue is a leftover now.
    assert flow.run_probe(address, "quorum").detail == ""
    assert names[-1][0] == queue


def test_every_configured_url_is_probed(any_broker, vhost):
    row = register_test_broker(any_broker)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        row.amqp_urls = f"{get_amqp_address(row, vhost).url}\namqp://127.0.0.1:{closed.getsockname()[1]}"
        row.revision += 1
        assert [result.failed for result in services.probe_broker(row, ProbeSettings(vhost, "classic"))] == [
            "",
            "connect",
        ]
    (result,) = services.probe_broker(row, ProbeSettings(vhost, "classic", tls=True))
    assert "No AMQP listener with TLS" in result.detail


def test_probe_fails_to_connect_to_a_stopped_node(any_broker, vhost, monkeypatch):
    # tests/soak/test_probe_faults.py kills a real one.
    monkeypatch.setattr(Management, "list_nodes", lambda _: [Node(name="rabbit@two", running=False)])
    down, running = services.probe_broker(register_test_broker(any_broker), ProbeSettings(vhost, "classic"))
    assert (down.address, down.failed, running.failed) == ("rabbit@two", "connect", "")


def test_restricted_user_sees_no_host_names(client):
    row = make_broker()
    failure = {"failed": "connect", "address": "rabbit@secret", "detail": "rabbit@secret is down."}
    ProbeRound.objects.create(broker=row, at_ms=now_ms(), vhost="mine", took_ms=0, **failure)
    client.force_login(make_user("vera", (Role.VIEWER, row, "mine")))
    for path in (f"/brokers/{row.pk}/probe", f"/api/v1/brokers/{row.pk}/probe"):
        text = read_html(client.get(path))
        assert "This step failed" in text
        assert "secret" not in text


def list_supported_protocols(broker):
    return flow.PROTOCOLS if broker.release >= (4,) else flow.PROTOCOLS[:1]


def get_page_text(answer):
    page = read_html(answer)
    return " ".join(unescape(re.sub(r"<[^>]+>", " ", page[page.index("<main") :])).split())

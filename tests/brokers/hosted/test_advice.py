"""The connection test on a shared plan, at a hosting provider and behind a load balancer."""

import re
import socket
from dataclasses import replace
from unittest.mock import Mock

import pytest
from django.template.loader import render_to_string

from brokers.core.text.queue_links import build_queue_url
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.amqp.address import find_amqp_address
from brokers.rabbitmq.capabilities import detect_capabilities
from brokers.rabbitmq.connect.advice import add_permission_advice
from brokers.rabbitmq.connect.check import run_connection_test
from brokers.rabbitmq.connect.prometheus_steps import check_prometheus_endpoints, report_missing_prometheus_listener
from brokers.rabbitmq.connect.verdicts import CheckStatus, report_vhost_access
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import ErrorKind, UnreachableError
from brokers.rabbitmq.hosting import describe_how_to_add_tag, detect_hosting_provider
from brokers.rabbitmq.management.structs import Listener, Overview, Whoami
from brokers.rabbitmq.prometheus.verification import VerifiedEndpoints
from brokers.registry.details import VhostDetail
from dashboard.accounts.models import Role
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.rabbitmq.brokers import TestBroker


def test_shared_hosting_causes_no_warnings(broker: TestBroker, vhost: str) -> None:
    name, password = broker.make_monitoring_user()
    try:
        broker.api("PUT", f"users/{name}", {"password": password, "tags": "management,policymaker"})
        broker.api("PUT", f"permissions/{vhost}/{name}", {"configure": ".*", "write": ".*", "read": ".*"})
        endpoint = Endpoint(broker.management, name, password)
        without_amqp = {step.name: step for step in run_connection_test(endpoint, total_s=60)}
        amqp_url = f"amqp://{broker.amqp.rpartition('@')[2].partition('/')[0]}"
        steps = list(run_connection_test(replace(endpoint, amqp_urls=(amqp_url,)), total_s=60))
    finally:
        broker.delete_user(name)
    assert "such as amqp://127.0.0.1:5672" in without_amqp["AMQP"].remedy
    assert {"Not tested.", "Requires the administrator tag."} <= {f.missing for f in without_amqp["Features"].features}
    assert {step.verdict for step in steps} == {CheckStatus.OK, CheckStatus.IDLE}
    assert [step for step in steps if step.remedy or step.commands] == []
    verdicts = {feature.name: feature.verdict for feature in steps[-1].features}
    assert verdicts["Replay"] is verdicts["Retry builder"] is CheckStatus.OK
    assert verdicts["Close connections"] is CheckStatus.IDLE


def test_advice_for_a_hosted_broker_contains_no_shell_commands() -> None:
    endpoint, user = Endpoint("https://b-1.mq.eu-west-1.on.aws", "watch", "x"), Whoami(name="watch", tags="monitoring")
    assert (detect_hosting_provider(endpoint.host), detect_hosting_provider("cloudamqp.com.example.org")) == (
        "Amazon MQ",
        "",
    )
    permissions = add_permission_advice(report_vhost_access(user, 1, {"shop": False}), endpoint)
    prometheus = add_permission_advice(report_missing_prometheus_listener(user, Overview(), is_tenant=False), endpoint)
    assert not permissions.commands + prometheus.commands
    assert "permissions in “shop” (configure ^$, write ^$, read ^$) under Admin › Users" in permissions.remedy
    assert "Amazon MQ manages" in prometheus.remedy
    assert "rabbitmqctl" not in describe_how_to_add_tag(endpoint, "administrator")
    assert find_amqp_address(endpoint, Overview, "/").url == f"amqps://{endpoint.host}:5671"


@pytest.mark.django_db
@pytest.mark.parametrize("host", ["b-1.mq.test-1.on.aws", "warren-test.rmq.cloudamqp.com"])
def test_pages_of_a_hosted_broker_show_no_shell_commands(client, monkeypatch, host: str) -> None:
    monkeypatch.setattr("socket.getaddrinfo", Mock(side_effect=socket.gaierror(socket.EAI_NONAME, "unknown")))
    broker = make_broker("shop", management_url=f"https://{host}")
    vhost = SnapshotObject("", "shut", {}, VhostDetail(readable=False))
    append_snapshot(broker, {Kind.QUEUE: [snapshot_queue("shut", "q")], Kind.VHOST: [vhost]})
    client.force_login(make_user(None, Role.ADMINISTRATOR))
    grants = [client.get(url).text for url in ("/recommendations", "/queues", build_queue_url(broker.pk, "shut", "q"))]
    assert all("under Admin › Users" in page for page in grants)
    usage = client.get(f"/brokers/{broker.pk}/access/usage").text
    node = render_to_string("cluster/node.html", {"broker": broker, "page": {"node": {"running": False}}})
    assert all(broker.hosting_provider in page for page in (usage, node))
    assert re.findall(r"rabbitmq(?:ctl|-plugins|\.conf)", "".join([*grants, usage, node])) == []


def test_unreachable_node_names_produce_a_single_warning() -> None:
    listeners = [
        Listener(node=f"rabbit@node-{n}", protocol="http/prometheus", ip_address="::", port=15692) for n in "012"
    ]
    found = detect_capabilities(Overview(listeners=listeners), Endpoint("https://rabbit.example"))
    error = UnreachableError(ErrorKind.DNS, "The host name can't be resolved.", "Check the spelling.")
    answers = {url: error for urls in found.addresses.values() for url in urls}
    [step] = check_prometheus_endpoints(found, [], VerifiedEndpoints(answers, "", proven=False))
    assert step.verdict is CheckStatus.WARNING
    assert "All queues are monitored" in step.detail
    assert "spelling" not in step.remedy

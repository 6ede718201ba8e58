"""The list of what Warren has on a broker."""

import pytest
from django.urls import reverse
from django.utils.html import escape

from brokers.messages.reading.queue_lock import lock_queue
from brokers.messages.reading.queues.facts import fetch_queue_info
from brokers.messages.reading.queues.planning import CrashProtection
from brokers.rabbitmq.definitions.comparison import Target, compare_definitions
from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from dashboard.install.checks.broker_check import check_brokers
from tests.messages.reading.conftest import COUNT
from tests.support.builders import make_user
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]
NAMES = ("no-delivery-limit-dead", "warren.replay.work", "warren.usage.1")


def add_objects(incident):
    incident.require_operator_policy()
    incident.remove_limit()
    incident.channel.exchange_declare("warren.replay.work", "fanout", durable=True, auto_delete=True)
    incident.channel.queue_bind("work", "warren.replay.work")
    incident.declare("warren.usage.1")
    incident.channel.queue_bind("warren.usage.1", "amq.topic", "#")


def test_settings_doctor_and_removal_list_the_same_objects(incident):
    add_objects(incident)
    incident.set_policy("no-delivery-limit-for-all", {"delivery-limit": 7}, priority=-5)
    url = f"/settings/brokers/{incident.broker.pk}"
    page = Page.open(incident.client, url).follow("Warren’s objects")
    doctor = " ".join(finding.detail for finding in check_brokers())
    for text in (page.text, doctor, Page.open(incident.client, f"{url}/remove").text):
        assert all(name in text for name in NAMES)
        assert "no-delivery-limit-for-all" not in text
    assert signed_in(make_user("operator", Role.OPERATOR)).get(f"{url}/objects").status_code == 403

    def open_removal(kind, name):
        query = {"vhost": incident.vhost, "name": name}
        link = reverse("pages:operation", args=[incident.broker.pk, f"{kind}.delete"], query=query)
        assert escape(link) in incident.client.get(f"{url}/objects").text
        return Page.open(incident.client, link).text

    assert f"destroy up to {COUNT} messages" in open_removal("operator_policy", NAMES[0])
    assert "retries" in open_removal("exchange", NAMES[1])

    incident.poll()
    Broker.objects.update(paused=True)
    text = Page.open(incident.client, f"{url}/objects").text
    assert all(part in text for part in (*NAMES, "from the last poll"))


def test_own_objects_are_not_drift(incident):
    def export():
        return incident.server.api("GET", f"definitions/{incident.vhost}")

    before = export()
    add_objects(incident)
    with lock_queue(incident.broker, incident.vhost, "work") as hold:
        info = fetch_queue_info(incident.broker, incident.vhost, "work", 1)
        assert hold.create_temporary_policy(CrashProtection.SAFETY_QUEUE, info)
        after = export()
        assert "In use" in Page.open(incident.client, f"/settings/brokers/{incident.broker.pk}/objects").text
    assert compare_definitions(before, Target(after, incident.vhost)).differences == []
    assert compare_definitions(after, Target(before, incident.vhost, is_broker=False)).differences == []
    # A file that has the permanent policy can still restore it.
    [difference] = compare_definitions(after, Target(before, incident.vhost)).differences
    assert difference.name == f"{NAMES[0]} (operator_policy)"
    incident.server.api("DELETE", f"operator-policies/{incident.vhost}/{NAMES[0]}")
    url = f"/api/v1/brokers/{incident.broker.pk}/definitions/diff?vhost={incident.vhost}"
    diff = incident.client.post(url, after, content_type="application/json").json()
    assert (diff["drift"], diff["differences"]) == (False, [])

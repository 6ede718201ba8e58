"""Whether Warren's RabbitMQ users have the permissions that its features require."""

from django.urls import reverse

from brokers.core.text import formats
from brokers.registry.models import Broker
from dashboard.setup.models import BrokerTest
from dashboard.setup.queries.check import Button, Check


def check_broker_users() -> list[Check]:
    tests = BrokerTest.objects.in_bulk()
    checks = [_check_broker(broker, tests.get(broker.pk)) for broker in Broker.objects.filter(paused=False)]
    return checks or [Check("No broker is being polled.", buttons=(Button("Add broker", reverse("pages:broker_add")),))]


def _check_broker(broker: Broker, test: BrokerTest | None) -> Check:
    test_url = reverse("pages:setup_test_broker", args=[broker.pk])
    if test is None or test.revision != broker.revision:
        text = "Not tested since the settings changed." if test else "Not tested yet."
        return Check(text, subject=broker.name, buttons=(Button("Test users", test_url, "post"),))
    again = Button("Test again", test_url, "post")
    if test.problem:
        edit = Button("Edit broker", reverse("pages:broker_edit", args=[broker.pk]))
        return Check(test.problem, subject=broker.name, code=test.commands, buttons=(edit, again))
    text = f"Test passed {formats.format_time_of_day(test.tested_ms)}."
    return Check(text, is_done=True, subject=broker.name, buttons=(again,))

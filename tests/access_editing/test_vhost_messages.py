"""A long plan runs as a job, which counts each vhost again right before it deletes it."""

import pytest

from dashboard.accounts.audit import by_command
from dashboard.acting import access
from dashboard.confirmations.contract import Consent, issue_token
from tests.support.letters import go_on

pytestmark = pytest.mark.django_db(transaction=True)


def test_job_stops_at_a_vhost_that_has_more_messages_than_confirmed(any_place, monkeypatch):
    monkeypatch.setattr(access, "AT_ONCE", 0)
    actor, vhost = by_command(), any_place.vhost("shop")
    plan = any_place.plan({"operation": "delete_vhost", "vhost": vhost})
    access.apply(actor, plan, Consent(issue_token(actor, access.preview(actor, plan))))
    with any_place.real.connect(vhost) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("late", durable=True)
        channel.basic_publish("", "late", b"order")

    job = go_on(plan.job)

    assert job.state == "failed"
    assert "“late” would now lose 1 message, but only 0 were confirmed" in job.sentence
    assert any_place.real.api("GET", f"vhosts/{vhost}")


def test_vhost_without_permissions_is_never_counted_as_empty(any_place):
    actor, vhost, real = by_command(), any_place.vhost("tenant"), any_place.real
    with real.connect(vhost) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("orders", durable=True)
        channel.basic_publish("", "orders", b"order")
    real.api("DELETE", f"permissions/{vhost}/{real.username}")
    plan = any_place.plan({"operation": "delete_vhost", "vhost": vhost})

    preview = access.preview(actor, plan)

    assert preview.messages in {None, 1}
    assert access.apply(actor, plan, Consent(issue_token(actor, preview))).plan.state == "applied"

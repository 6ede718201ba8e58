"""A long plan runs as a job, which recounts each vhost's messages right before deleting the vhost."""

from dataclasses import replace

import pytest

from dashboard.access.actions import plans as access
from dashboard.accounts.audit import ActionSource, get_command_line_actor
from dashboard.common.confirmations.contract import Consent, issue_confirmation_token
from tests.support.messages.dead_letters import run_job_inline

pytestmark = pytest.mark.django_db(transaction=True)


def test_vhost_is_not_deleted_if_messages_arrive_after_confirmation(any_place, monkeypatch):
    monkeypatch.setattr(access, "AT_ONCE", 0)
    actor, vhost = replace(get_command_line_actor(), via=ActionSource.API), any_place.vhost("shop")
    plan = any_place.plan({"operation": "delete_vhost", "vhost": vhost})
    access.apply_plan(actor, plan, Consent(issue_confirmation_token(actor, access.preview_message_loss(actor, plan))))
    with any_place.real.connect(vhost) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("late", durable=True)
        channel.basic_publish("", "late", b"order")

    job = run_job_inline(plan.job)

    assert job.state == "failed"
    assert "“late” would now lose 1 message, but only 0 were confirmed" in job.detail
    assert any_place.real.api("GET", f"vhosts/{vhost}")


def test_inaccessible_vhost_is_never_counted_as_empty(any_place):
    actor, vhost, real = get_command_line_actor(), any_place.vhost("tenant"), any_place.real
    with real.connect(vhost) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("orders", durable=True)
        channel.basic_publish("", "orders", b"order")
    real.api("DELETE", f"permissions/{vhost}/{real.username}")
    plan = any_place.plan({"operation": "delete_vhost", "vhost": vhost})

    preview = access.preview_message_loss(actor, plan)

    assert preview.lost_message_count in {None, 1}
    assert access.apply_plan(actor, plan, Consent(issue_confirmation_token(actor, preview))).plan.state == "applied"

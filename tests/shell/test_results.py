"""The result of a change whose response never reached its page."""

import pytest

from brokers.core import clock
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.rights import Role
from tests.support.builders import make_user
from tests.support.warren.pages import signed_in

pytestmark = pytest.mark.django_db


def record(user, subject, outcome):
    fields = {"via": "page", "action": "queue.purge", "subject": subject, "outcome": outcome}
    return AuditEntry.objects.create(user=user, who=user.username, **fields)


def test_result_is_the_users_own_first_change_once_it_has_ended():
    user, other = make_user("ada", Role.ADMINISTRATOR), make_user("bob", Role.ADMINISTRATOR)
    client = signed_in(user)
    url = f"/results?since_ms={clock.now_ms()}"
    record(other, "invoices", "done")
    running = record(user, "orders", "")
    record(user, "later", "done")
    assert client.get(url).text.strip() == ""

    AuditEntry.objects.filter(pk=running.pk).update(outcome="failed", detail="The broker did not respond.")
    shown = client.get(url).text
    assert "Purge queue orders: Failed. The broker did not respond." in shown
    assert "callout--critical" in shown
    assert "later" not in shown


@pytest.mark.parametrize("since_ms", ["", "soon", "-1", "9" * 18])
def test_no_change_is_shown_without_a_past_time(since_ms):
    user = make_user("ada", Role.ADMINISTRATOR)
    record(user, "orders", "done")
    client = signed_in(user)
    assert client.get(f"/results?since_ms={since_ms}").text.strip() == ""

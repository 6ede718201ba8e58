"""Findings about other applications' exchanges agree with the broker."""

import pika
import pytest

from brokers.access.analysis.index import PermissionIndex
from brokers.access.definitions import fetch_users_and_permissions
from brokers.access.plans.plan_storage import load_plan_preview
from brokers.access.usage.store import ActivityKey
from tests.access.edits.conftest import BrokerSandbox
from tests.access.usage.conftest import connect_as, observe
from tests.access.usage.test_findings import findings_of

pytestmark = pytest.mark.gate


def test_quiet_exchange_of_another_application_is_reported(place: BrokerSandbox) -> None:
    billing, mailer, vhost = place.user("billing"), place.user("mailer"), place.vhost("shop")
    for exchange in ("declined", "shared", "paid", "unused", f"{billing}.events"):
        place.real.api("PUT", f"exchanges/{vhost}/{exchange}", {"type": "fanout"})
    for user, queue, exchanges in (
        (mailer, "mails", ("declined", "shared", "paid", f"{billing}.events")),
        (billing, "invoices", ("shared",)),
    ):
        place.real.api("PUT", f"queues/{vhost}/{queue}", {"durable": True})
        observe(place.broker, ActivityKey(user, vhost, "consume", "queue", queue))
        for exchange in exchanges:
            place.real.api("POST", f"bindings/{vhost}/e/{exchange}/q/{queue}", {})

    def list_texts() -> list[str]:
        findings = findings_of(PermissionIndex(fetch_users_and_permissions(place.broker), broker=place.broker))
        return [one.says for one in findings if (one.code, one.user) == ("other_exchanges", billing)]

    place.permit(billing, vhost, "^(?!mails)", "^declined$")
    assert list_texts() == [], "publishers are still unknown"
    observe(place.broker, ActivityKey(billing, vhost, "publish", "exchange", "paid"))
    [text] = list_texts()
    assert text == (
        f"{billing} can delete 1 exchange in {vhost} that only other applications were seen using: declined. "
        "The user can also publish to it."
    )
    edit = {"operation": "set_permissions", "user": billing, "vhost": vhost}
    assert load_plan_preview(place.plan({**edit, "configure": ".*", "write": ".*", "read": ".*"})).solved == ()
    plan, _ = place.apply({**edit, "configure": "^(?!mails|declined)"})
    assert (load_plan_preview(plan).solved, list_texts()) == ((text,), [])
    with (
        connect_as(place.real, vhost, billing, "billing", "first") as connection,
        pytest.raises(pika.exceptions.ChannelClosedByBroker, match="ACCESS_REFUSED"),
    ):
        connection.channel().exchange_delete("declined")
    place.permit(billing, vhost, ".*", ".*", ".*")
    assert list_texts() == [], "full permissions have their own finding"

"""A team's pattern form counts the same queues as its page."""

import pytest

from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Snapshot as StoredSnapshot
from brokers.registry.models import BrokerObject
from brokers.registry.slots import save_object_details_and_deletions
from brokers.teams.document import PatternDocument, set_team_patterns
from brokers.teams.models import Team
from dashboard.accounts.rights import Role
from tests.support.builders import append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.pages import Page, signed_in


@pytest.mark.django_db
def test_form_and_team_page_agree_before_and_after_the_poll_that_follows_new_settings():
    broker = make_broker("shop")
    queues = [snapshot_queue("v", name, ready=0) for name in ("orders", "orders.a", "orders.b")]
    append_snapshot(broker, {Kind.QUEUE: queues})
    team = Team(name="Orders")
    set_team_patterns(team, [PatternDocument(name="orders*", work_queues_only=True)])
    team.save()
    client = signed_in(make_user("mara", Role.ADMINISTRATOR))

    def assert_both_count(number: int) -> None:
        assert f"{number} queues" in Page.open(client, f"/settings/teams/{team.pk}").links
        assert f"Matches {number} queues" in Page.open(client, "/matches", include="orders*", work_queues_only="1").text

    assert_both_count(3)
    slot = BrokerObject.objects.get(name="orders.b").slot
    save_object_details_and_deletions(broker, "queue", {slot: b'{"type":"classic","exclusive":true}'}, {})
    assert_both_count(3)
    stored = StoredSnapshot.objects.get()
    stored.pk = None
    stored.at_ms += 1000
    stored.save()
    assert_both_count(2)

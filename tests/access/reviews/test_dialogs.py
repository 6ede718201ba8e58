"""The suggestion dialog and its patterns."""

import pytest

from brokers.access.reviews.models import Entry
from brokers.access.reviews.reading import fetch_permissions_and_usage
from brokers.access.usage.models import CoveredPeriod
from brokers.core.clock import DAY_MS, now_ms
from dashboard.accounts.models import Role
from dashboard.core.tags.names import wrap_pattern
from tests.access.reviews.test_workflow import Reviewer
from tests.support.builders import make_user
from tests.support.warren.pages import read_html, signed_in

pytestmark = pytest.mark.gate


def test_suggestion_shows_how_long_usage_was_observed(shop):
    client = signed_in(make_user("ana", Role.ADMINISTRATOR))
    page = client.get(f"/brokers/{shop.place.broker.pk}/access/suggestion", {"user": shop.worker, "vhost": shop.vhost})
    assert "Broker events cover 67% of the last 90 days" in read_html(page)


def test_editing_permissions_makes_a_suggestion_outdated(shop):
    ana = Reviewer(shop)
    ana.decide(shop.worker, "narrow")
    plan = ana.post("plan")
    ana.apply(plan)
    undo = ana.api.call("POST", f"{ana.access}/plans/{plan.json()['id']}/undo")
    ana.apply(undo)
    assert "Applied, then undone" in signed_in(ana.user).get(f"{ana.path}/report").text
    ana.apply(ana.api.call("POST", f"{ana.access}/plans/{undo.json()['id']}/undo"))
    assert "no suggestion until the review is refreshed" in str(ana.entries()[shop.worker])
    ana.post("refresh")
    assert "no suggestion until" not in str(ana.entries()[shop.worker])


def test_deciding_remaining_entries_is_refused_if_an_entry_was_added(shop):
    ana = Reviewer(shop)
    client, url = signed_in(ana.user), f"{ana.path}/remaining"
    form = {"decision": "keep", "comment": "Checked.", "seen": client.get(url).context["seen"]}
    newcomer = shop.place.user("newcomer")
    shop.place.permit(newcomer, shop.vhost, read=".*")
    ana.post("refresh")
    refused = client.post(url, form)
    assert "changed while this dialog was open" in read_html(refused)
    assert ana.entries()[newcomer]["decision"] is None
    client.post(url, form | {"seen": refused.context["seen"]})
    assert ana.entries()[newcomer]["decision"] == "keep"


def test_suggestions_with_little_evidence_are_accepted_only_on_request(shop):
    CoveredPeriod.objects.update(from_ms=now_ms() - 720_000)
    ana = Reviewer(shop)
    client, url = signed_in(ana.user), f"{ana.path}/remaining"
    assert "Not recommended yet. Observed for only 12 min" in read_html(client.get(ana.path))
    for choice, decision in (("suggested", None), ("all", "narrow")):
        client.post(url, {"decision": choice, "comment": "Checked.", "seen": client.get(url).context["seen"]})
        entry = ana.entries()[shop.worker]
        assert (entry["recommended"], entry["decision"]) == (False, decision)


def test_bindings_from_before_the_usage_period_are_kept(shop):
    shop.observe(shop.worker, "bind_to", "queue", "exports", at_ms=now_ms() - 50 * DAY_MS)
    reading = fetch_permissions_and_usage(shop.place.broker, shop.vhost, now_ms() - 30 * DAY_MS, shop.worker)
    assert "exports" in reading.snapshots[shop.worker, shop.vhost].suggestion.patterns["configure"]


def test_suggestion_without_a_stored_recommendation_is_not_recommended():
    stored = {"permissions": {}, "suggestion": {"action": "narrow", "patterns": {"read": "^orders$"}}}
    assert not Entry(snapshot_json=stored).snapshot.suggestion.is_recommended


def test_long_patterns_are_wrapped_and_escaped():
    assert wrap_pattern("^(a|<b>)$") == "^(a|<wbr>&lt;b&gt;)$"

"""A review through the REST API and the pages, while others change the same things."""

import csv
import hashlib
import io
from urllib.parse import urlencode

import pytest

from brokers.access.models import Plan
from brokers.access.reviews import lifecycle
from brokers.access.reviews.models import Review
from brokers.access.usage import coverage
from brokers.access.usage.evidence import read_refused_operations
from brokers.access.usage.operations import AMQP_091, UsageSource
from brokers.core.clock import now_ms
from brokers.detection.detectors.narrowing import find_access_problems
from brokers.detection.registry import get_detectors
from dashboard.accounts.models import AuditEntry, Role
from tests.access.edits.conftest import apply
from tests.access.reviews.conftest import EVERYTHING
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.warren.detectors import build_context, run_detector
from tests.support.warren.pages import read_html, signed_in

pytestmark = pytest.mark.gate

MINUTE_MS = 60_000

OWN = "orders([._:/-].*)?"
PREFIX = "(dead|delay|dlq|dlx|error|failed|retry)[._:/-]"
SUGGESTED = dict.fromkeys(("configure", "read"), f"^({OWN}|{PREFIX}{OWN})$")
SUGGESTED["write"] = rf"^({OWN}|amq\.default|{PREFIX}{OWN})$"


class Reviewer:
    """An administrator who starts a review of the shop's vhost."""

    def __init__(self, shop):
        self.user = make_user("ana", Role.ADMINISTRATOR)
        self.api, self.access = make_api_client(self.user), f"/brokers/{shop.place.broker.pk}/access"
        started = self.api.call("POST", f"{self.access}/reviews", {"name": "Q4 audit", "vhost": shop.vhost})
        assert started.status_code == 201, started.content
        self.path = started.headers["Location"].removeprefix("/api/v1")

    def entries(self):
        return {entry["user"]: entry for entry in self.api.get(f"{self.path}/entries")["items"]}

    def decide(self, user, decision, **more):
        path = f"{self.path}/entries/{self.entries()[user]['id']}/decision"
        return self.api.call("PUT", path, {"decision": decision, **more})

    def post(self, action):
        return self.api.call("POST", f"{self.path}/{action}")

    def apply(self, plan):
        return self.api.status(f"{self.access}/plans/{plan.json()['id']}/apply", "POST", {})


def test_refresh_keeps_a_decision_that_was_applied_while_it_was_reading(shop, monkeypatch):
    ana, fetch = Reviewer(shop), lifecycle.fetch_permissions_and_usage
    ana.decide(shop.worker, "narrow")
    plan = ana.post("plan")

    def fetch_then_apply(*arguments):
        reading = fetch(*arguments)
        assert ana.apply(plan) == 200
        return reading

    monkeypatch.setattr(lifecycle, "fetch_permissions_and_usage", fetch_then_apply)
    review = Review.objects.get()
    assert lifecycle.refresh_review(review) == 0
    entry = review.entries.get(user=shop.worker)
    assert (entry.decision, entry.applied_by) == ("narrow", "ana")


def test_a_closed_review_has_an_immutable_report(shop):
    ana, place = Reviewer(shop), shop.place
    entries, own_user = ana.entries(), place.real.username
    suggested = [entries[user]["suggestion"] for user in (shop.worker, shop.legacy, own_user)]
    assert suggested == ["narrow", "remove", "keep"]
    [alone] = ana.api.get(f"{ana.access}/suggestions?vhost={shop.vhost}&user={shop.worker}")["items"]
    assert alone["suggested_patterns"] == SUGGESTED
    assert "comment" in ana.decide(shop.reports, "keep").json()["errors"]
    assert "patterns.read" in ana.decide(shop.worker, "narrow", patterns={"read": "("}).json()["errors"]
    ana.decide(shop.reports, "keep", comment="=Reads any queue at year end.")
    ana.decide(shop.worker, "narrow")
    ana.decide(shop.legacy, "remove")
    assert "1 entry needs a decision" in ana.post("close").json()["detail"]
    ana.decide(own_user, "keep")
    assert "2 changes" in ana.post("close").json()["detail"]
    plan = ana.post("plan")
    assert place.row(shop.worker, shop.vhost) == EVERYTHING
    assert ana.apply(plan) == 200
    assert place.row(shop.worker, shop.vhost) == SUGGESTED
    assert place.row(shop.legacy, shop.vhost) is None
    assert ana.post("close").json()["state"] == "closed"

    report = ana.api.call("GET", f"{ana.path}/report").content
    assert hashlib.sha256(report).hexdigest() in AuditEntry.objects.latest("pk").detail
    place.apply({"operation": "set_permissions", "user": shop.worker, "vhost": shop.vhost, **EVERYTHING})
    attempts = [ana.decide(shop.reports, "remove"), *map(ana.post, ("refresh", "plan", "close"))]
    assert {answer.status_code for answer in (*attempts, ana.api.call("DELETE", ana.path))} == {409}
    assert ana.api.call("GET", f"{ana.path}/report").content == report
    assert ana.entries()[shop.worker]["decision"] == "narrow"

    def table(name):
        text = signed_in(ana.user).get(f"{ana.path}/report?format=csv&table={name}").content.decode("utf-8-sig")
        return {row["user"]: row for row in csv.DictReader(io.StringIO(text))}

    assert table("decisions")[shop.worker]["applied_by"] == "ana"
    assert table("permissions")[shop.worker]["read"] == SUGGESTED["read"]
    assert shop.legacy not in table("permissions")
    assert table("accepted-risks")[f"'{shop.reports}"]["reason"] == "'=Reads any queue at year end."
    assert f"'{shop.reports}" in table("findings")


def test_review_decision_is_reset_if_permissions_change(shop):
    ana = Reviewer(shop)
    seen = ana.entries()[shop.worker]["version"]
    ana.decide(shop.worker, "remove")
    assert "ana recorded a decision" in ana.decide(shop.worker, "narrow", version=seen).json()["detail"]
    outdated = ana.post("plan")
    assert "in_use" in {warning["code"] for warning in outdated.json()["warnings"]}
    ana.decide(shop.worker, "narrow")
    assert ana.apply(outdated) == 404

    shop.place.permit(shop.worker, shop.vhost, read="^(orders|exports)$")
    assert ana.post("plan").status_code == 409
    assert ana.entries()[shop.worker]["decision"] is None
    assert "grants new access" in read_html(ana.decide(shop.worker, "narrow", patterns={"write": ".*"}))
    for wider in ("^(orders|not-declared-yet)$", "^exports"):
        assert "grants new access" in read_html(ana.decide(shop.worker, "narrow", patterns={"read": wider}))
    ana.decide(shop.worker, "narrow", patterns={"read": "^exports$"})
    plan = ana.post("plan")
    assert any("loses read access" in str(warning) for warning in plan.json()["warnings"])
    ana.apply(plan)
    assert ana.entries()[shop.worker]["applied_at"]
    ana.apply(ana.api.call("POST", f"{ana.access}/plans/{plan.json()['id']}/undo"))
    assert ana.entries()[shop.worker]["decision"] is None
    assert ana.api.status(ana.path, "DELETE") == 204
    assert not Review.objects.exists()


def test_operators_can_review_only_their_own_vhosts(shop):
    ana, broker = Reviewer(shop), shop.place.broker
    entry = f"{ana.path}/entries/{ana.entries()[shop.worker]['id']}"
    for name, grant, status in (
        ("viewer", Role.VIEWER, 403),
        ("other", (Role.OPERATOR, broker, "elsewhere"), 404),
        ("owner", (Role.OPERATOR, broker, shop.vhost), 200),
    ):
        user = make_user(name, grant)
        api, client = make_api_client(user), signed_in(user)
        assert api.status(f"{entry}/decision", "PUT", {"decision": "narrow"}) == status
        for url in (
            ana.path,
            f"{entry}?decision=narrow",
            f"{ana.access}/suggestion?vhost={shop.vhost}&user={shop.worker}",
        ):
            assert client.get(url).status_code == status, url
        assert (b"Q4 audit" in client.get(f"{ana.access}/reviews").content) == (status == 200)
        denied = {api.status(f"{ana.path}/{action}", "POST") for action in ("plan", "close")}
        denied |= {api.status(f"{ana.path}/report"), api.status(ana.path, "DELETE")}
        assert denied == {404 if status == 404 else 403}
        assert api.status(f"{ana.access}/reviews", "POST", {"name": "Mine", "vhost": shop.vhost}) == 403


def test_change_that_breaks_a_client_can_be_undone(shop):
    place, users = shop.place, (shop.worker, shop.reports)
    edit = {"operation": "set_permissions", "vhost": shop.vhost, "read": "^orders$"}
    shop.observe(shop.reports, "refused", "queue", "exports")
    place.apply(*({**edit, "user": user} for user in users))

    def problems(minutes):
        at_ms = now_ms() + minutes * MINUTE_MS
        coverage.mark_data_source_running(place.broker.pk, UsageSource.POLLING, at_ms, continuous=True)
        return {
            one.name: one
            for one in find_access_problems(build_context(place.broker, at_ms)).findings
            if one.code.endswith("_after_change")
        }

    shop.observe(shop.worker, "refused", "queue", "orders")
    assert problems(1) == {}
    shop.observe(shop.reports, "connect", name=AMQP_091, at_ms=now_ms() + 9 * MINUTE_MS)
    missing = problems(10)
    assert "stopped connecting" in missing[shop.worker].detail
    assert "stopped consuming from “exports”" in missing[shop.reports].detail
    shop.observe(shop.reports, "refused", "queue", "exports")
    refused = problems(10)[shop.reports]
    assert (refused.severity, refused.links[0][0]) == ("critical", "Undo…")
    refusal = next(one for one in read_refused_operations(place.broker) if one.user == shop.reports)
    assert (refused.since_ms, refused.queues) == (refusal.last_ms, ((shop.vhost, "exports"),))

    client = signed_in(make_user("ana", Role.ADMINISTRATOR))
    assert client.get(refused.links[0][1]).status_code == 200
    assert client.post(refused.links[0][1]).status_code == 302
    apply(Plan.objects.latest("pk"))
    assert [place.row(user, shop.vhost)["read"] for user in users] == ["^orders$", ".*"]
    assert set(problems(10)) == {shop.worker}


@pytest.mark.slow
def test_a_refusal_is_raised_by_the_next_check_and_shown_when_closing_the_review(shop, clock):
    ana = Reviewer(shop)
    for user in ana.entries():
        ana.decide(user, "narrow" if user == shop.worker else "keep", comment="Reviewed.")
    assert ana.apply(ana.post("plan")) == 200
    client = signed_in(ana.user)

    def list_refusal_starts(seconds):
        clock.advance(seconds)
        findings = run_detector(get_detectors()["narrowing"], shop.place.broker).findings
        return [one.since_ms for one in findings if one.severity == "critical"]

    assert list_refusal_starts(180) == []
    assert "refused access" not in client.get(f"{ana.path}/close").text
    shop.observe(shop.worker, "refused", "exchange", "billing.retry", at_ms=(refused_ms := now_ms()))
    assert list_refusal_starts(15) == list_refusal_starts(15) == [refused_ms]
    for path in (ana.path, f"{ana.path}/close"):
        assert f"refused access for <bdi>“{shop.worker}”" in client.get(path).text
    assert ana.post("close").json()["state"] == "closed"
    assert [one["name"] for one in ana.api.get(f"{ana.path}/report")["refusals"]] == ["billing.retry"]
    for query in ("", "?format=csv&table=findings"):
        assert "billing.retry" in client.get(f"{ana.path}/report{query}").text


def test_removing_a_broker_with_reviews_requires_a_confirmation(shop):
    ana, broker = Reviewer(shop), shop.place.broker
    path = f"/brokers/{broker.pk}?{urlencode({'name': broker.name})}"
    refused = ana.api.call("DELETE", f"{path}&expected_messages=0")
    assert refused.status_code == 409
    assert b"This deletes 1 access review." in refused.content
    token = ana.api.call("DELETE", f"{path}&dry_run=true").json()["preview"]["confirmation"]
    assert ana.api.status(f"{path}&confirmation={token}", "DELETE") == 204
    assert "Deleted 1 access review." in AuditEntry.objects.latest("pk").detail

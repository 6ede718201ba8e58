"""What a report claims, who can read it, and how it prints."""

import hashlib
import json
import re
from pathlib import Path

import pytest
from django.conf import settings

from brokers.access.reviews.models import Review
from brokers.access.reviews.snapshot import Coverage, DataSourceCoverage
from brokers.access.usage.models import CoveredPeriod
from brokers.access.usage.operations import AMQP_091
from brokers.core.clock import DAY_MS, now_ms
from dashboard.access.queries.reviews.report_summary import describe_observed_time
from dashboard.access.queries.reviews.report_tables import TABLES
from dashboard.accounts.models import Role, User
from dashboard.accounts.tokens import create_token
from tests.access.reviews.conftest import EVERYTHING
from tests.access.reviews.test_workflow import MINUTE_MS, Reviewer
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.warren.pages import Page, signed_in

# The exports of a review that commit 7a6bdb2a closed. Never regenerate them.
RECORDED = Path(__file__).with_name("closed_report")
APPLICATIONS = "billing catalog checkout invoices ledger notifications pricing reminders search shipping"


def test_stored_report_of_a_closed_review_is_unchanged(db):
    stored = (RECORDED / "report.json").read_bytes()
    report = json.loads(stored)
    fields = {name: report[name] for name in ("name", "vhost", "since_ms", "started_ms", "closed_ms")}
    review = Review.objects.create(
        broker=make_broker(),
        report=stored.decode(),
        read_ms=report["until_ms"],
        coverage_json=report["coverage"],
        **fields,
    )
    client = signed_in(make_user("newcomer", Role.ADMINISTRATOR))
    path = f"/brokers/{review.broker_id}/access/reviews/{review.pk}"
    assert client.get(f"{path}/report?format=json").content == client.get(f"/api/v1{path}/report").content == stored
    for table in TABLES:
        assert client.get(f"{path}/report?format=csv&table={table}").content == (RECORDED / f"{table}.csv").read_bytes()
    page = client.get(f"{path}/report").text
    for text in (hashlib.sha256(stored).hexdigest(), "usage for 12 minutes", "recorded only the permission patterns"):
        assert text in page
    for claim in ("newcomer", "little evidence", "Can ", "can read", "can purge"):
        assert claim not in page
    assert "didn’t record Warren’s members" in client.get(path).text
    assert client.get(f"/api/v1{path}/members").status_code == 404


@pytest.mark.parametrize(
    ("events_ms", "polling_ms", "expected"),
    [
        (12 * MINUTE_MS, 90 * DAY_MS, "12 minutes"),
        (7 * DAY_MS - 1, 0, "6 days"),
        (59_000, 0, "less than a minute"),
        (0, DAY_MS, "24 hours (polling only)"),
        (0, 0, ""),
    ],
)
def test_observed_time_is_never_overstated(events_ms, polling_ms, expected):
    period_ms, durations = 90 * DAY_MS, {"events": events_ms, "polling": polling_ms}
    sources = {name: DataSourceCoverage(1, duration / period_ms, 0) for name, duration in durations.items()}
    assert describe_observed_time(Coverage("4.3.0", sources), period_ms) == expected


@pytest.mark.slow
def test_closing_freezes_abilities_and_members_and_hides_members_from_operators(shop):
    CoveredPeriod.objects.filter(source="log").delete()
    ana, broker = Reviewer(shop), shop.place.broker
    create_token(make_user("tenant", (Role.ADMINISTRATOR, broker, shop.vhost)), "nightly", role=Role.OPERATOR)
    make_user("outsider", (Role.ADMINISTRATOR, broker, "elsewhere"))
    admin, operator = signed_in(ana.user), signed_in(olga := make_user("olga", (Role.OPERATOR, broker)))
    for user in ana.entries():
        ana.decide(user, "remove" if user == shop.legacy else "keep", comment="Reviewed.")
    ana.decide(shop.worker, "narrow", patterns={"configure": ".*", "write": "^$", "read": "^orders$"})
    draft = admin.get(f"{ana.path}/report").text
    assert "1 change not applied yet" in draft
    assert "Can’t connect" not in draft
    assert "tenant / nightly" in draft
    assert ana.apply(ana.post("plan")) == 200
    assert ana.post("close").json()["state"] == "closed"
    User.objects.filter(username="tenant").delete()

    report, members = make_api_client(olga).get(f"{ana.path}/report"), ana.api.call("GET", f"{ana.path}/members")
    assert report["members_sha256"] == hashlib.sha256(members.content).hexdigest()
    assert "tenant" not in json.dumps(report)
    assert {(one["account"], one["token"]): one["can"][3:] for one in members.json()["principals"]} == {
        ("ana", ""): ["delete", "change permissions"],
        ("ana", "test"): ["delete", "change permissions"],
        ("tenant", ""): ["delete"],
        ("tenant", "nightly"): [],
    }
    entries = {entry["user"]: entry for entry in report["entries"]}
    expected = ["Can read and purge 1 queue (orders).", "Can delete every queue.", "Can delete every exchange."]
    assert entries[shop.worker]["abilities"] == expected
    assert entries[shop.legacy]["has_little_evidence"] is False
    assert "Refusals are unknown." in admin.get(f"{ana.path}/report").text
    assert operator.get(f"/api/v1{ana.path}/members").status_code == 403
    for url in (ana.path, f"{ana.path}/report", f"{ana.path}/report?format=csv&table=members"):
        assert "nightly" in admin.get(url).text
        hidden = operator.get(url).text
        assert "nightly" not in hidden
        assert "may also have access" in hidden


@pytest.mark.gate
def test_summary_counts_the_table_and_unmeasured_usage_says_so(shop):
    place = shop.place
    place.permit(place.user("root", tags="administrator"), shop.vhost, **EVERYTHING)
    CoveredPeriod.objects.filter(source="events").delete()
    ana = Reviewer(shop)

    text = Page.open(signed_in(ana.user), f"{ana.path}/report").text

    count = text.count("Can read, purge and delete every queue.")
    assert count == len(ana.entries()) > 4
    assert re.search(rf"{count} users \([^)]+\) can read, purge and delete every queue\.", text)
    assert "Usage: Not measured." in text
    assert "Usage: None seen." not in text


def close_review_of_14_users(shop):
    """Narrow 13 users to long patterns that still reach other queues, after 12 minutes of events."""
    place, patterns = shop.place, {}
    users = {place.user(name): name for name in APPLICATIONS.split()}
    users |= {shop.worker: "worker", shop.reports: "reports", shop.legacy: "legacy"}
    for user, name in users.items():
        place.permit(user, shop.vhost, **EVERYTHING)
        place.real.api("PUT", f"exchanges/{shop.vhost}/{name}.events", {"type": "topic", "durable": True})
        shop.observe(user, "connect", name=AMQP_091)
        for queue in (f"{name}.{suffix}" for suffix in ("tasks", "tasks.retry", "cache.ip-10-0-3-17")):
            place.real.api("PUT", f"queues/{shop.vhost}/{queue}", {"durable": True})
            shop.observe(user, "consume", "queue", queue)
        own = "|".join((f"{name}([._:/-].*)?", *(rf"reply-{number}-{name}\.[0-9a-f]+" for number in range(14))))
        patterns[user] = {
            "configure": rf"^({own}|orders|exports)$",
            "write": rf"^({own}|amq\.default|ledger\.events)$",
            "read": rf"^({own}|orders|exports|pricing\..*|catalog\.events)$",
        }
        assert all(300 <= len(pattern) <= 600 for pattern in patterns[user].values())
    # This adds a finding that quotes its pattern.
    patterns[shop.legacy]["read"] += "|tasks"
    for name in ("maya", "omar"):
        create_token(make_user(name, (Role.ADMINISTRATOR, place.broker)), "laptop")
    CoveredPeriod.objects.update(from_ms=now_ms() - 12 * MINUTE_MS, to_ms=now_ms(), end_reason="Stopped.")
    ana = Reviewer(shop)
    ana.decide(place.real.username, "keep")
    for user in users:
        assert ana.decide(user, "narrow", patterns=patterns[user], comment="Quarterly review").status_code == 200
    assert ana.apply(ana.post("plan")) == 200
    shop.observe(shop.worker, "refused", "exchange", "orders.retry")
    assert ana.post("close").json()["state"] == "closed"
    return ana


@pytest.mark.slow
@pytest.mark.browser
@pytest.mark.timeout(600)
def test_report_for_14_users_has_at_most_4_pages_before_the_appendix(page, live_server, shop, tmp_path):
    ana = close_review_of_14_users(shop)
    report, name = ana.api.get(f"{ana.path}/report"), settings.SESSION_COOKIE_NAME
    assert len(report["entries"]) == 14 <= len(report["findings"])
    page.context.add_cookies([{"name": name, "value": signed_in(ana.user).cookies[name].value, "url": live_server.url}])
    assert "Time observed</span> 12 minutes" in signed_in(ana.user).get(ana.path).text
    page.goto(f"{live_server.url}{ana.path}/report")

    def count_pages(part):
        files = [page.pdf(format=paper, path=tmp_path / f"{part}-{paper}.pdf") for paper in ("A4", "Letter")]
        return max(len(re.findall(rb"/Type /Page\b", file)) for file in files)

    def remove(selector):
        page.locator(selector).evaluate_all("all => all.forEach(one => one.remove())")
        return page.locator("main").inner_text()

    assert "[0-9a-f]" in page.locator(".report__appendix").inner_text()
    total = count_pages("report")
    assert "[0-9a-f]" not in remove(".report__appendix, footer")
    assert count_pages("body") <= 4 < total
    summary = remove(".report__summary ~ *")
    assert count_pages("summary") == 1
    for text in (
        "for 12 minutes",
        "Narrow: 13 users",
        "Access to other queues: 13 users",
        "13 changes applied on little",
        "1 refusal",
    ):
        assert text in summary

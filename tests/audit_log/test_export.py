"""Tests the audit log's filters, before-and-after values, REST API and CSV export."""

import csv
import io
import json
from datetime import UTC, datetime
from typing import Any

import pytest

from dashboard.accounts.audit import act, get_command_line_actor
from dashboard.accounts.models import AuditEntry, Role
from dashboard.audit_log import records
from tests.audit_log.test_audit_page import entry, list_visible_actions
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.warren.pages import signed_in

pytestmark = pytest.mark.django_db


def test_page_can_be_filtered_by_local_date_and_object(client: Any) -> None:
    admin = make_user("mara", Role.ADMINISTRATOR)
    for action, subject, hour in (("evening", "Orders.dlq", 14), ("next-day", "mails", 15)):
        AuditEntry.objects.filter(pk=entry(action, subject=subject).pk).update(
            at=datetime(2026, 3, 1, hour, tzinfo=UTC)
        )
    with act(get_command_line_actor(), "bulk", needs=None, subject="2 queues", intent={"names": ["a", "b"]}) as done:
        done.record_change({"durable": True}, None, "orders.retry")
    client.cookies["tz"] = "Asia/Tokyo"
    assert list_visible_actions(client, admin, "?from=2026-03-01&to=2026-03-01") == ["evening"]
    assert list_visible_actions(client, admin, "?from=2026-03-02&to=2026-03-02") == ["next-day"]
    assert list_visible_actions(client, admin, "?object=orders") == ["bulk", "evening"]
    exported = client.get(client.get("/settings/audit?from=2026-03-02&to=2026-03-02").context["csv_url"])
    assert [row["action"] for row in read_csv(exported)] == ["next-day"]
    assert "ends before it starts" in client.get("/settings/audit?from=2026-03-02&to=2026-03-01").text
    assert "between 1970 and 2199" in client.get("/settings/audit?to=9999-12-31").text


def read_csv(response: Any) -> list[dict[str, str]]:
    return list(csv.DictReader(io.StringIO(b"".join(response.streaming_content).decode("utf-8-sig"))))


def test_entries_show_changed_fields_without_secrets() -> None:
    before = {"pattern": "^a", "password": "old-hush", "definition": {"uri": "amqp://u:hush@a", "expires": 1}}
    after = {"pattern": "^a", "password": "new-hush", "definition": {"uri": "amqp://u:hush@b", "max-length": 5}}
    with act(get_command_line_actor(), "policy.set", needs=None, subject="limits") as done:
        done.record_change(before, after)
        done.record_change(before, before, "unchanged")
    admin = make_user("mara", Role.ADMINISTRATOR)
    record = make_api_client(admin).get(f"/audit/{done.entry_id}")
    [change] = record["changes"]
    assert (change["object"], change["before"]["definition.expires"]) == ("limits", 1)
    assert set(change["after"]) == {"password", "definition.uri", "definition.max-length"}
    page = signed_in(admin).get("/settings/audit").text
    assert "definition.max-length" in page
    assert "hush" not in page + json.dumps(record)


def test_changes_are_shown_for_entries_with_before_and_after_in_the_intent() -> None:
    entry(
        "rule.change",
        subject="Lag",
        intent={"before": {"above": 5, "name": "Lag"}, "after": {"above": 9, "name": "Lag"}},
    )
    [record] = make_api_client(make_user("mara", Role.ADMINISTRATOR)).get("/audit")["items"]
    assert record["action_label"] == "Edit alert rule"
    assert record["changes"] == [{"object": "Lag", "before": {"above": 5}, "after": {"above": 9}}]


def test_paging_is_stable_while_entries_are_written() -> None:
    api = make_api_client(make_user("mara", Role.ADMINISTRATOR))
    expected = [entry("queue.delete").pk for _ in range(5)][::-1]
    url, ids = "/api/v1/audit?page_size=2&action=queue.*", []
    while url:
        page = api.get(url.removeprefix("/api/v1"))
        entry("queue.purge")
        url, ids = page["next"], ids + [item["id"] for item in page["items"]]
    assert ids == expected
    for query in ("from=soon", "from=20&to=10", "outcome=fine", "who=mara", "object=%00"):
        assert api.status(f"/audit?{query}") == 422


def test_limited_administrator_gets_only_their_vhosts() -> None:
    shop = make_broker("shop")
    mine, theirs = (entry("queue.purge", broker=shop, vhost=vhost) for vhost in ("mine", "theirs"))
    api = make_api_client(make_user("ada", (Role.ADMINISTRATOR, shop, "mine")))
    assert [item["id"] for item in api.get("/audit")["items"]] == [mine.pk]
    assert [row["vhost"] for row in read_csv(api.call("GET", "/audit.csv"))] == ["mine"]
    assert api.status(f"/audit/{theirs.pk}") == 404


def test_csv_is_complete_and_has_no_formulas(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(records, "_CSV_CHUNK", 2)
    count = records.LISTED_CHANGES + 5
    with act(get_command_line_actor(), "queue.delete", needs=None, subject="=cmd()") as done:
        done.record_changes(({"durable": True}, None, f"q{number}") for number in range(count))
    for _ in range(4):
        entry("user.sign_in")
    api = make_api_client(make_user("mara", Role.ADMINISTRATOR))
    *others, bulk = read_csv(api.call("GET", "/audit.csv"))
    assert (len(others), bulk["object"], len(json.loads(bulk["changes"]))) == (4, "'=cmd()", count)
    [listed] = api.get("/audit?action=queue.delete")["items"]
    assert (len(listed["changes"]), listed["changes_truncated"]) == (records.LISTED_CHANGES, True)
    assert len(api.get(f"/audit/{done.entry_id}")["changes"]) == count


def test_action_filter_matches_old_and_new_names(client: Any) -> None:
    for action in ("letters.purge", "queue.purge", "policy.set"):
        entry(action)
    for target in ("deleted", "origin"):
        AuditEntry.objects.filter(pk=entry("letters.replay").pk).update(intent={"to": target})
    admin = make_user("mara", Role.ADMINISTRATOR)
    api, purges = make_api_client(admin), ["queue.purge", "letters.purge"]
    for name in (*purges, "queue.*"):
        assert [item["action"] for item in api.get(f"/audit?action={name}")["items"]] == purges
        assert list_visible_actions(client, admin, f"?action={name}") == purges
        assert [row["action"] for row in read_csv(client.get(f"/api/v1/audit.csv?action={name}"))] == purges
    assert [item["details"] for item in api.get("/audit?action=letters.delete")["items"]] == [{"to": "deleted"}]
    assert 'value="letters.purge"' not in client.get("/settings/audit").text

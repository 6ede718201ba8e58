"""Each row says what was changed, and for whom. The `audit_targets` guard checks every action in every test."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.access.records import Change, Key, RecordKind
from dashboard.accounts.audit import act, get_command_line_actor
from dashboard.accounts.models import AuditEntry, Role
from dashboard.alerts.actions.channels import save_channel
from dashboard.audit_log.queries import labels, targets
from dashboard.common.permission_changes import describe_change
from tests.alerts.receivers import http_receiver
from tests.alerts.rows import make_webhook
from tests.audit_log.test_audit_page import entry
from tests.audit_log.test_export import read_csv
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.cases import all_cases
from tests.support.warren.pages import signed_in

pytestmark = pytest.mark.django_db

READ, NONE = {"read": "a: set (b)"}, {"read": ""}
PLAN = {
    "changes": [
        str(describe_change(Change(Key(RecordKind.PERMISSIONS, "mailer", "shop", ""), READ, NONE))),
        str(describe_change(Change(Key(RecordKind.USER, "billing", "", ""), None, {"tags": []}), password=True)),
        str(describe_change(Change(Key(RecordKind.PERMISSIONS, "legacy", "mill", ""), READ, None))),
        str(describe_change(Change(Key(RecordKind.VHOST, "", "old", ""), {}, None))),
    ]
}
PLAN_TARGET = "mailer in shop, user billing created with a new password, legacy in mill cleared, … (plan 1)"


@all_cases(
    ("subject", "details", "expected"),
    [
        ("plan 1", PLAN, PLAN_TARGET),
        ("plan 1", {}, "plan 1"),
        ("replay 7", {"queue": "orders.dlq", "rate": 5}, "orders.dlq (replay 7)"),
        ("noor", {"grant": "operator on shop"}, "noor (operator on shop)"),
        ("ci", {"name": "deploys", "role_limit": "viewer", "broker": None}, "ci (named deploys; at most viewer)"),
        ("2 queues", {"owner": "Pay", "queues": ["a", "b"]}, "2 queues (a, b; owner Pay)"),
        ("2 rules", {"changed": {"Lag": {}}, "others": ["Old"], "prune": True}, "2 rules (changed: Lag; deleted: Old)"),
        ("2 rules", {"same": 2, "others": ["Old"], "prune": False}, "2 rules (changed: nothing)"),
        ("orders", {"values": {"name": "orders", "node": "rabbit@b"}}, "orders (node rabbit@b)"),
        ("ada", {"names": {"user": "ada"}, "body": {"read": ".*", "user": "bob"}}, "ada (read .*)"),
        ("", {"rule": "Lag", "reason": "Deploy"}, "rule Lag (reason: Deploy)"),
        ("shop", {"from": {"raw_s": 1}, "to": {"raw_s": 2}}, "shop"),
    ],
)
def test_target_names_the_objects(subject: str, details: dict[str, Any], expected: str) -> None:
    assert targets.describe_target(AuditEntry(subject=subject), details) == expected


_KEYS = st.sampled_from([*targets._PHRASES, "values", "body", "prune", "others", "same"])
_JSON = st.recursive(
    st.none() | st.integers() | st.text(),
    lambda one: st.lists(one, max_size=5) | st.dictionaries(_KEYS, one, max_size=5),
)


@given(st.dictionaries(_KEYS, _JSON, max_size=5))
def test_any_stored_details_give_one_line_with_the_subject(details: dict[str, Any]) -> None:
    target = targets.describe_target(AuditEntry(subject="orders"), details)
    assert target.startswith("orders")
    assert "\n" not in target


def test_every_action_has_its_target_on_the_page_and_in_the_exports() -> None:
    client = signed_in(admin := make_user("mara", Role.ADMINISTRATOR))
    for action in labels._LABELS:
        entry(action, subject="noor", intent={"grant": "operator on shop"})
    summaries = [f"{label}: noor (operator on shop)" for label in labels._LABELS.values()][::-1]
    exported = read_csv(client.get(client.get("/settings/audit").context["csv_url"]))
    assert [row["summary"] for row in exported][: len(summaries)] == summaries
    assert list(exported[0])[-2:] == ["details", "summary"]  # Scripts may read columns by position.
    assert make_api_client(admin).get("/audit?action=user.grant")["items"][0]["summary"] in summaries
    assert client.get("/settings/audit").text.count(">noor (operator on shop)<") == 50


def test_large_edit_names_its_fields() -> None:
    with act(get_command_line_actor(), "team.change", needs=None, subject="Pay") as done:
        done.record_change({}, dict.fromkeys(("members", "notify", "queues", "runbook"), "new"))
    page = signed_in(make_user("mara", Role.ADMINISTRATOR)).get("/settings/audit").text
    assert ">Pay (changed: members, notify, queues, …)<" in page


def test_channel_edit_names_its_changes_without_their_secrets() -> None:
    with http_receiver() as receiver:
        settings = {"url": f"{receiver.url}?hush=1", "signing_secret": "hush" * 8}
        save_channel(get_command_line_actor(), "ops", "webhook", settings, {"least": "critical"}, make_webhook("ops"))
    [record] = make_api_client(make_user("mara", Role.ADMINISTRATOR)).get("/audit?action=channel.change")["items"]
    assert record["summary"] == "Edit notification channel: ops (changed: least, settings.signing_secret, settings.url)"
    assert record["changes"][0]["after"]["least"] == "critical"
    assert "hush" not in str(record)


def test_action_that_names_only_an_id_fails_its_test() -> None:
    with (
        pytest.raises(AssertionError, match="Add the names"),
        act(get_command_line_actor(), "a.b", needs=None, subject="job 1"),
    ):
        pass


def test_plan_is_described_only_to_operators_of_the_whole_broker() -> None:
    shop = make_broker("shop")
    tenant, operator = make_user("tina", (Role.ADMINISTRATOR, shop, "shop")), make_user("otto", (Role.OPERATOR, shop))
    entry("access.apply", tenant, shop, subject="plan 1", intent=PLAN, outcome="refused")
    applied = entry("access.apply", operator, shop, subject="plan 1", intent=PLAN)
    applied.changes.create(subject="permissions mailer / shop", before=READ, after=NONE)

    [own] = make_api_client(tenant).get("/audit?action=access.apply")["items"]
    assert (own["summary"], own["details"]) == ("Change permissions: plan 1", {})
    for user in (tenant, make_user("vera", Role.VIEWER)):
        assert not make_api_client(user).get("/timeline")["items"]
        assert "legacy" not in signed_in(user).get("/settings/audit").text
    [event] = make_api_client(operator).get("/timeline?q=mailer")["items"]
    assert event["title"] == f"Change permissions: {PLAN_TARGET}"

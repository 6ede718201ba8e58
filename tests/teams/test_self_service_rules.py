"""Operators create alert rules for what they can see, and learn nothing about other vhosts."""

from html import unescape
from typing import Any

import pytest

from brokers.alerts.files import rule_import
from brokers.alerts.models import Rule
from brokers.alerts.rules.document import RuleDocument
from brokers.core.clock import now_ms
from brokers.registry.models import Broker
from brokers.teams.models import Team
from dashboard.accounts.models import AuditEntry, Role, User
from tests.alerts.pages.test_pages import make_client
from tests.alerts.rows import make_rule, make_webhook
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.gate

RULE = {"name": "Backlog", "measure": "ready", "above": 100, "broker": "prod", "vhost": "shop"}
FORM = {"measure": "queue.ready", "compare": "above", "threshold": "100", "for": "0", "severity": "critical"}


@pytest.fixture
def operator(prod: Broker) -> User:
    return make_user("olga", (Role.OPERATOR, prod, "sh*"))


def test_rule_that_could_match_another_vhost_is_refused(operator: User) -> None:
    api = make_api_client(operator)
    outside: list[dict[str, Any]] = [
        *({"vhost": vhost} for vhost in ("hr", "missing", "", "*", "s*", "[sh][hr]*", "sh*[")),
        *({"broker": broker} for broker in ("", "*", "pro?", "missing")),
        {"kind": "node", "measure": "memory_used", "vhost": ""},
        {"kind": "broker", "measure": "ready", "vhost": ""},
        {"kind": "vhost", "vhost": "", "object": "hr"},
    ]
    for path in ("/alerts/rules", "/alerts/rules/backtest"):
        answers = [api.call("POST", path, RULE | change) for change in outside]
        assert {answer.status_code for answer in answers} == {403}
        assert len({answer.json()["detail"] for answer in answers}) == 1
    assert not Rule.objects.exists()
    assert set(AuditEntry.objects.filter(action="rule.add").values_list("outcome", flat=True)) == {"refused"}

    for vhost in ("shop", "sh*"):
        created = api.call("POST", "/alerts/rules", RULE | {"name": vhost, "vhost": vhost}).json()
        assert created["self_service"]
    assert api.status(f"/alerts/rules/{created['id']}", "PUT", RULE | {"vhost": "hr"}) == 403
    assert api.status(f"/alerts/rules/{created['id']}", "DELETE") == 204


def test_operator_can_edit_only_permitted_rules(prod: Broker, operator: User) -> None:
    api = make_api_client(operator)
    hidden = make_rule("Salaries", broker="prod", vhost="hr", self_service=True)
    managed = make_rule("Managed", broker="prod", vhost="shop")
    own = api.call("POST", "/alerts/rules", RULE).json()["id"]
    assert [rule["name"] for rule in api.get("/alerts/rules")["items"]] == ["Backlog", "Managed"]
    for method, body in (("PUT", RULE), ("DELETE", None)):
        assert api.status(f"/alerts/rules/{hidden.pk}", method, body) == 404
        assert api.status(f"/alerts/rules/{managed.pk}", method, body) == 403
        assert make_api_client(make_user(None, (Role.VIEWER, prod))).status(f"/alerts/rules/{own}", method, body) == 403
    assert make_client(operator).post(f"/alerts/rules/{managed.pk}/switch", {"on": "no"}).status_code == 403

    rule_import.import_rules([RuleDocument(name="From git", measure="ready", above=1)], "ada", prune=True)
    assert set(Rule.objects.values_list("name", flat=True)) == {"From git", "Backlog", "Salaries"}


def test_pages_reveal_nothing_about_other_vhosts(prod: Broker, operator: User) -> None:
    other = make_broker("payroll", management_url=prod.management_url)
    make_webhook("salaries-pager", prod.management_url)
    Team.objects.create(name="Salaries", queues=[{"vhost": "hr"}], notify=["salaries-pager"])
    shared = Team.objects.create(name="Platform", queues=[{"name": "mail"}, {"vhost": "hr", "name": "salaries.*"}])
    make_rule("Salaries are late", vhost="hr")
    client = make_client(operator)
    paths = [f"/alerts/rules/{page}" for page in ("new", "now", "past", "compare")]
    scopes = [
        {},
        {"broker": "prod", "vhost": "hr"},
        {"broker": "prod", "vhost": "*"},
        {"exact": 1, "broker_id": other.pk},
    ]
    answers = [client.get(path, FORM | scope) for path in paths for scope in scopes]
    pages = ("/alerts/rules", "/queues", "/settings/teams", "/settings/teams/unowned", f"/settings/teams/{shared.pk}")
    answers += [client.get(path, follow=True) for path in pages]
    answers += [client.get(f"/brokers/{prod.pk}/queue/owner?vhost=shop&name=mail")]
    answers += [make_api_client(operator).call("GET", path) for path in ("/teams", f"/brokers/{prod.pk}/ownership")]
    for answer in answers:
        text = read_html(answer).lower()
        assert (answer.status_code, "salaries" in text, "payroll" in text) == (200, False, False), answer.request
    assert "pay.capture" in read_html(client.get(paths[0], FORM))


def test_rule_can_notify_only_the_users_own_teams(prod: Broker, operator: User) -> None:
    for name in ("pay", "pay-pager", "hr"):
        make_webhook(name, prod.management_url)
    Team.objects.create(name="Payments", notify=["pay"], escalate_to=["pay-pager"]).members.add(operator)
    client, form = make_client(operator), FORM | {"broker": "prod", "vhost": "shop", "notify_owners": "on"}
    refused = client.post("/alerts/rules/new", form | {"notify": "hr"})
    assert "There is no channel 'hr' among your teams' channels." in unescape(read_html(refused))
    assert (
        client.post("/alerts/rules/new", form | {"escalate_to": "pay-pager", "escalate_after": "90s"}).status_code
        == 302
    )
    rule = Rule.objects.get()
    assert (rule.notify_owners, rule.escalate_to, rule.escalate_after_ms) == (True, ["pay-pager"], 90_000)
    assert 'value="1m30s"' in read_html(client.get(f"/alerts/rules/{rule.pk}"))

    # Only critical alerts escalate, and a cleared checkbox disables muting.
    client.post(
        f"/alerts/rules/{rule.pk}", form | {"measure": "queue.time_lag", "severity": "warning", "escalate_to": "pay"}
    )
    rule.refresh_from_db()
    assert (rule.escalate_to, rule.mute_recurring) == ([], False)


def test_operator_cannot_delete_a_rule_changed_by_an_import(operator: User) -> None:
    api = make_api_client(operator)
    path = f"/alerts/rules/{api.call('POST', '/alerts/rules', RULE).json()['id']}"
    rule_import.import_rules([RuleDocument.model_validate(RULE)], "ada")
    assert api.get(path)["self_service"]
    rule_import.import_rules([RuleDocument.model_validate(RULE | {"above": 5})], "ada")
    assert api.status(path, "DELETE") == 403


def test_silence_does_not_reveal_the_rule_of_another_vhost(prod: Broker, operator: User) -> None:
    api, ends = make_api_client(operator), str(now_ms() // 1000 + 3600)
    silence = {"reason": "Deploy", "ends": ends, "broker_id": prod.pk, "vhost": "shop"}
    hidden, everywhere = make_rule("Salaries", broker="prod", vhost="hr"), make_rule("Slow")
    statuses = [api.status("/alerts/silences", "POST", silence | {"rule_id": one.pk}) for one in (hidden, everywhere)]
    assert statuses == [422, 201]

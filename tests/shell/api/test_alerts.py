"""API endpoints for alerts, rules, silences and channels."""

import json
import time
from typing import Any

import pytest

from brokers.alerts.evaluation.evaluate import evaluate_rules
from brokers.alerts.models import Channel
from brokers.metrics.series.metrics import Kind
from dashboard.accounts.models import AuditEntry, Role
from tests.alerts.histories import EVERY_MS, START, declare, poll
from tests.shell.api.conftest import Api, make_api_client
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user
from tests.support.simulated.misbehaving import misbehaving_server, respond_with

pytestmark = pytest.mark.django_db
RULE = {"name": "Orders wait", "measure": "ready", "vhost": "shop", "above": 100}


def send_json(api: Api, method: str, path: str, body: Any = None, status: int = 200) -> Any:
    answer = api.call(method, path, body)
    assert answer.status_code == status, answer.content.decode()
    return json.loads(answer.content) if answer.content else None


def api_for(*grants: Any) -> Api:
    return make_api_client(make_user(None, *grants))


def test_alert_fires_and_can_be_acknowledged_and_silenced() -> None:
    administrator = api_for(Role.ADMINISTRATOR)
    rule = send_json(administrator, "POST", "/alerts/rules", RULE, 201)
    assert (rule["for"], rule["kind"], rule["error"]) == ("0s", "queue", "")
    broker = make_broker()
    declare(broker, ["orders", "mails"])
    poll(broker, 0, ready=[200, 1])
    evaluate_rules(broker.pk)
    (alert,) = administrator.get("/alerts")["items"]
    assert (alert["name"], alert["state"], alert["value"]) == ("orders", "firing", 200)

    mine, others = api_for((Role.OPERATOR, broker, "shop")), api_for((Role.OPERATOR, broker, "else"))
    assert others.get("/alerts")["total"] == 0
    assert others.status(f"/alerts/{alert['id']}") == 404
    done = send_json(mine, "POST", f"/alerts/{alert['id']}/acknowledge", {"comment": "On it."})
    assert (done["comment"], bool(done["acknowledged_at"])) == ("On it.", True)

    wanted = {"reason": "Deploy", "ends": str(time.time() + 600), "broker_id": broker.pk, "vhost": "shop"}
    assert others.call("POST", "/alerts/silences", wanted).status_code == 404
    silence = send_json(mine, "POST", "/alerts/silences", wanted, 201)
    assert mine.get("/alerts/silences")["total"] == 1
    assert others.get("/alerts/silences")["total"] == 0
    send_json(mine, "DELETE", f"/alerts/silences/{silence['id']}", status=204)
    planned = send_json(mine, "POST", "/alerts/silences", {**wanted, "starts": str(time.time() + 300)}, 201)
    send_json(mine, "DELETE", f"/alerts/silences/{planned['id']}", status=204)
    assert mine.get("/alerts/silences")["total"] == 0
    assert list(AuditEntry.objects.order_by("id").values_list("action", flat=True)) == [
        *("rule.add", "alert.acknowledge", "alert.silence", "alert.unsilence"),
        *("alert.silence", "alert.unsilence"),
    ]


def test_silence_for_an_unknown_vhost_is_rejected() -> None:
    operator = api_for(Role.OPERATOR)
    with misbehaving_server(respond_with([{"name": "shop"}, {"name": "new"}])) as server:
        broker = make_broker("prod", management_url=server.url)
        wanted = {"reason": "Deploy", "ends": str(time.time() + 600), "broker_id": broker.pk}
        # Its vhosts are unknown until it was polled.
        send_json(operator, "POST", "/alerts/silences", {**wanted, "vhost": "shpo"}, 201)
        append_snapshot(broker, {Kind.VHOST: [SnapshotObject("", "shop")]})
        # Warren reads the vhosts once a minute, and does not know the new one yet.
        for vhost in ("shop", "new"):
            send_json(operator, "POST", "/alerts/silences", {**wanted, "vhost": vhost}, 201)
        refused = send_json(operator, "POST", "/alerts/silences", {**wanted, "vhost": "shpo"}, 422)
    assert refused["errors"] == {"vhost": "prod has no vhost “shpo”. Enter an exact name, not a pattern."}
    assert operator.get("/alerts/silences")["total"] == 3


def test_alert_reports_the_current_value(clock) -> None:
    administrator = api_for(Role.ADMINISTRATOR)
    send_json(administrator, "POST", "/alerts/rules", RULE, 201)
    broker = make_broker("prod")
    declare(broker, ["orders"])
    poll(broker, 0, ready=[200])
    evaluate_rules(broker.pk)
    poll(broker, 60, ready=[9000])
    clock.freeze(START + 60 * EVERY_MS)
    (alert,) = administrator.get("/alerts")["items"]
    assert alert == administrator.get(f"/alerts/{alert['id']}")
    assert (alert["value"], alert["says"]) == (
        9000,
        "orders in shop on prod: ready 9,000 messages, above 100 messages for 5 min",
    )


def test_rules_can_be_replaced_and_are_validated() -> None:
    administrator = api_for(Role.ADMINISTRATOR)
    rule = send_json(administrator, "POST", "/alerts/rules", RULE, 201)
    assert administrator.status("/alerts/rules", "POST", RULE) == 409
    wrong = administrator.call("POST", "/alerts/rules", {**RULE, "name": "x", "measure": "reddy"})
    assert "Did you mean ready" in wrong.content.decode()
    path = f"/alerts/rules/{rule['id']}"
    assert send_json(administrator, "PUT", path, {**RULE, "above": 5, "for": "5m"})["for"] == "5m"
    viewer = api_for(Role.VIEWER)
    assert viewer.get("/alerts/rules")["total"] == 1
    assert viewer.status(path, "DELETE") == 403
    send_json(administrator, "DELETE", path, status=204)
    assert viewer.status(path) == 404


def test_a_backtest_stores_nothing() -> None:
    broker = make_broker()
    declare(broker, ["orders"])
    for place in range(5):
        poll(broker, place, ready=[200 if place else 1])
    found = send_json(api_for(Role.VIEWER), "POST", "/alerts/rules/backtest", RULE)
    assert [one["name"] for one in found["items"]] == ["orders"]
    assert api_for(Role.VIEWER).get("/alerts/rules")["total"] == 0


def test_channel_secrets_are_never_returned(refusing_url: str) -> None:
    administrator = api_for(Role.ADMINISTRATOR)
    settings = {"url": f"{refusing_url}/x", "signing_secret": "a-long-and-secret-word"}
    channel = send_json(
        administrator, "POST", "/alerts/channels", {"name": "on-call", "kind": "webhook", "settings": settings}, 201
    )
    assert channel["settings"]["signing_secret"] is None
    path = f"/alerts/channels/{channel['id']}"
    assert send_json(administrator, "PATCH", path, {"fallback": True})["fallback"] is True
    assert b"secret-word" not in administrator.call("GET", "/alerts/channels").content
    assert not AuditEntry.objects.filter(intent__icontains="secret-word").exists()
    assert api_for(Role.VIEWER).status("/alerts/channels") == 403
    send_json(administrator, "DELETE", path, status=204)
    assert not Channel.objects.exists()

"""Alert rules, rule files and webhooks."""

import hmac
from typing import Any

from tests.alerts.receivers import Received, Receiver, http_receiver
from tests.releases.scenarios.program import TIMEOUT_S, Program, Steps
from tests.support.waiting import wait_until

_SECRET = "fake-signing-secret"


def receive_webhooks(program: Program) -> Steps:
    program.publish(3)
    program.wait_for_backlog("orders", 3)
    with http_receiver() as receiver:
        yield "channel", create_channel(program, receiver)
        yield "channel name taken", create_channel(program, receiver)
        rule = create_rule(program)
        yield "rule", rule
        yield "firing", _describe_webhook(wait_for_webhook(program, receiver, "firing"))
        alerts = program.require("GET", f"/alerts?rule_id={rule['body']['id']}")
        yield "alerts", alerts
        acknowledge = f"/alerts/{alerts['body']['items'][0]['id']}/acknowledge"
        yield "acknowledge", program.request("POST", acknowledge, {"comment": "On it"})
        yield "edit rule", raise_threshold(program, rule["body"]["id"])
        yield "resolved", _describe_webhook(wait_for_webhook(program, receiver, "resolved"))
        yield "acknowledge after the end", program.request("POST", acknowledge, {})
        yield "all webhooks", [request.json["status"] for request in list_webhooks(program, receiver)]


def apply_rule_files(program: Program) -> Steps:
    for step, thresholds in (
        ("whole number", {"ready": "100"}),
        ("three decimals", {"publish_rate": "2.500", "ready": "16.667"}),
        ("unknown metric", {"ready": "1", "raedy": "1"}),
    ):
        name = f"{program.vhost} {step}"
        text = "".join(
            f"- name: {name} {metric}\n  measure: {metric}\n  vhost: {program.vhost}\n  above: {threshold}\n"
            for metric, threshold in thresholds.items()
        )
        result = program.run("rules", "apply", "-", stdin=text)
        rules = program.require("GET", "/alerts/rules")["body"]["items"]
        stored = sorted(rule["above"] for rule in rules if rule["name"].startswith(name))
        yield step, {"exit": result["exit"], "stored": stored}


def create_channel(program: Program, receiver: Receiver) -> dict[str, Any]:
    settings = {"url": receiver.url, "signing_secret": _SECRET}
    return program.request("POST", "/alerts/channels", {"name": program.vhost, "kind": "webhook", "settings": settings})


def create_rule(program: Program) -> dict[str, Any]:
    return program.require("POST", "/alerts/rules", _build_rule(program, above=2))


def raise_threshold(program: Program, rule_id: int) -> dict[str, Any]:
    """Resolve the rule's alert at once. An empty queue would have to stay empty for a minute."""
    return program.require("PUT", f"/alerts/rules/{rule_id}", _build_rule(program, above=9))


def list_webhooks(program: Program, receiver: Receiver) -> list[Received]:
    """Return the webhooks of the program's rule. A new channel also gets detected problems."""
    return [request for request in receiver.requests if request.json["rule"] == program.vhost]


def wait_for_webhook(program: Program, receiver: Receiver, status: str) -> Received:
    return wait_until(
        lambda: next(
            (request for request in list_webhooks(program, receiver) if request.json["status"] == status), None
        ),
        TIMEOUT_S,
        f"the {status} webhook",
    )


def _build_rule(program: Program, above: int) -> dict[str, Any]:
    condition = {"measure": "ready", "vhost": program.vhost, "object": "orders", "above": above}
    return {"name": program.vhost, "notify": [program.vhost], **condition}


def _describe_webhook(request: Received) -> dict[str, Any]:
    signature = dict(part.split("=") for part in request.headers["Warren-Signature"].split(","))
    expected = hmac.digest(_SECRET.encode(), f"{signature['t']}.".encode() + request.body, "sha256").hex()
    payload = request.json
    return {
        "type": request.headers["Content-Type"],
        "signature_is_valid": signature["v1"] == expected,
        "key_matches_header": payload.pop("key") == request.headers["Idempotency-Key"],
        "body": payload,
    }

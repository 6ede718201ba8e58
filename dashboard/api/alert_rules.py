"""`/alerts/rules`: what fires when, and what it would have done."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any

from django.http import HttpRequest, HttpResponse
from ninja import Query, Router, Status

from brokers.alerts.backtest import Episode, backtest
from brokers.alerts.compiled_rule import compile_rule
from brokers.alerts.document import RuleDocument, rule_of
from brokers.alerts.models import Rule
from brokers.leases import now_ms
from brokers.registry.models import Broker
from brokers.registry.slots import Directory
from brokers.series.metrics import Kind
from dashboard.accounts.guards import require, rule_or_404
from dashboard.accounts.rights import Role
from dashboard.acting import alerts as acting
from dashboard.api import moments
from dashboard.api.alert_shapes import Backtest, BacktestQuery, RuleItem, rule_item
from dashboard.api.auth import actor, rights
from dashboard.api.problems import ProblemError
from dashboard.api.shapes import Page, PageQuery, figure_or_never, moment, paged, refuse_unknown

router = Router(tags=["alerts"])
_SPAN_MS = 7 * 24 * 3_600_000
_EPISODES = 1000


@router.get("/alerts/rules", response=Page[RuleItem], by_alias=True, summary="List alert rules")
def list_rules(request: HttpRequest, query: Query[PageQuery]) -> dict[str, Any]:
    """List alert rules by name. Requires the viewer role on all brokers."""
    refuse_unknown(request, PageQuery)
    require(rights(request), Role.VIEWER)
    rules = list(Rule.objects.order_by("name"))
    return paged(request, query, [rule_item(rule) for rule in rules[query.span]], len(rules))


@router.post("/alerts/rules", response={201: RuleItem}, by_alias=True, summary="Add an alert rule")
def add_rule(request: HttpRequest, response: HttpResponse, body: RuleDocument) -> Status[dict[str, Any]]:
    """Add an alert rule. Requires the administrator role on all brokers."""
    refuse_unknown(request)
    rule = acting.save_rule(actor(request), body)
    response.headers["Location"] = f"/api/v1/alerts/rules/{rule.pk}"
    return Status(HTTPStatus.CREATED, rule_item(rule))


@router.post("/alerts/rules/backtest", response=Backtest, summary="Backtest an alert rule")
def backtest_rule(request: HttpRequest, body: RuleDocument, query: Query[BacktestQuery]) -> dict[str, Any]:
    """Show when a rule would have fired, without saving the rule. Requires the viewer role on all brokers."""
    refuse_unknown(request, BacktestQuery)
    require(rights(request), Role.VIEWER)
    end_ms = moments.of_field("to", query.to) or now_ms()
    start_ms = moments.of_field("from", query.from_) or end_ms - _SPAN_MS
    if start_ms >= end_ms:
        raise ProblemError(422, errors={"from": "`from` must be earlier than `to`."})
    rule = compile_rule(rule_of(body))
    episodes: list[Episode] = []
    for broker in Broker.objects.order_by("name"):
        if rule.scope.takes_broker(broker.name):
            directory = Directory(broker.pk, past=True)
            directory.refresh()
            episodes += backtest(rule, broker, directory, start_ms, end_ms)
    return {"total": len(episodes), "items": [_episode(body.kind, episode) for episode in episodes[:_EPISODES]]}


@router.get("/alerts/rules/{id:rule_id}", response=RuleItem, by_alias=True, summary="Get an alert rule")
def get_rule(request: HttpRequest, rule_id: int) -> dict[str, Any]:
    """Return an alert rule."""
    refuse_unknown(request)
    return rule_item(_rule(request, rule_id))


@router.put("/alerts/rules/{id:rule_id}", response=RuleItem, by_alias=True, summary="Update an alert rule")
def change_rule(request: HttpRequest, rule_id: int, body: RuleDocument) -> dict[str, Any]:
    """Replace an alert rule. If the rule then watches or compares something else, its open alerts are resolved."""
    refuse_unknown(request)
    return rule_item(acting.save_rule(actor(request), body, _rule(request, rule_id)))


@router.delete("/alerts/rules/{id:rule_id}", response={204: None}, summary="Delete an alert rule")
def delete_rule(request: HttpRequest, rule_id: int) -> Status[None]:
    """Delete a rule with its alerts and their history."""
    refuse_unknown(request)
    acting.delete_rule(actor(request), _rule(request, rule_id))
    return Status(HTTPStatus.NO_CONTENT, None)


def _rule(request: HttpRequest, rule_id: int) -> Rule:
    require(rights(request), Role.VIEWER)
    return rule_or_404(rule_id)


def _episode(kind: Kind, episode: Episode) -> dict[str, Any]:
    return {
        "broker_id": episode.broker_id,
        "vhost": episode.vhost if kind in {Kind.QUEUE, Kind.EXCHANGE} else None,
        "name": episode.object,
        "began_at": moment(episode.began_ms),
        "fired_at": moment(episode.fired_ms),
        "ended_at": moment(episode.ended_ms),
        "peak": figure_or_never(episode.peak),
    }

"""API endpoints that manage and backtest alert rules."""

from http import HTTPStatus
from typing import Any

from django.http import HttpRequest, HttpResponse
from ninja import Query, Router, Status

from brokers.alerts import backtest
from brokers.alerts.models import Rule
from brokers.alerts.rules.compiled_rule import compile_rule
from brokers.alerts.rules.document import RuleDocument, document_to_rule
from brokers.alerts.rules.warnings import list_rule_warnings
from brokers.core import clock
from brokers.core.clock import DAY_MS
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.guards import RefusedError
from dashboard.accounts.rights import Role
from dashboard.accounts.rule_access import RuleAccess, get_visible_rule_or_404
from dashboard.alerts.actions import rules as acting
from dashboard.alerts.api.schemas import Backtest, BacktestQuery, RuleItem, SavedRule, serialize_rule
from dashboard.core.api import timestamps
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.schemas import Page, PageQuery, build_page, format_timestamp, serialize_number_or_infinity
from dashboard.core.config.base_path import API_ROOT

router = Router(tags=["alerts"])
_SPAN_MS = 7 * DAY_MS
_EPISODES = 1000


@router.get(
    "/alerts/rules", operation_id="list_rules", response=Page[RuleItem], by_alias=True, summary="List alert rules"
)
def list_rules(request: HttpRequest, query: Query[PageQuery]) -> dict[str, Any]:
    """List alert rules, sorted by name. Only the rules for brokers and vhosts that you can access are included."""
    rules = list(filter(RuleAccess.from_rights(get_api_rights(request)).may_view, Rule.objects.order_by("name")))
    return build_page(request, query, [serialize_rule(rule) for rule in rules[query.page_slice]], len(rules))


@router.post(
    "/alerts/rules", operation_id="add_rule", response={201: SavedRule}, by_alias=True, summary="Add an alert rule"
)
def add_rule(request: HttpRequest, response: HttpResponse, body: RuleDocument) -> Status[dict[str, Any]]:
    """Add an alert rule. Requires the operator role on every broker and vhost that the rule can match."""
    rule = acting.save_rule(get_api_actor(request), body)
    response.headers["Location"] = f"{API_ROOT}/alerts/rules/{rule.pk}"
    return Status(HTTPStatus.CREATED, serialize_rule(rule) | {"warnings": list_rule_warnings(body)})


@router.post(
    "/alerts/rules/backtest", operation_id="backtest_rule", response=Backtest, summary="Backtest an alert rule"
)
def backtest_rule(request: HttpRequest, body: RuleDocument, query: Query[BacktestQuery]) -> dict[str, Any]:
    """Show when a rule would have fired in the past, without saving the rule.

    Requires the viewer role on the brokers and vhosts that the rule applies to.
    """
    access = RuleAccess.from_rights(get_api_rights(request))
    if not access.may_view(document_to_rule(body)):
        raise RefusedError(access.describe_missing_role_for_rule(Role.VIEWER))
    end_ms = timestamps.parse_timestamp_field("to", query.to) or clock.now_ms()
    start_ms = timestamps.parse_timestamp_field("from", query.from_) or end_ms - _SPAN_MS
    if start_ms >= end_ms:
        raise ProblemError(422, errors={"from": "`from` must be earlier than `to`."})
    rule = compile_rule(document_to_rule(body))
    episodes = backtest.Backtest.load(rule, Broker.objects.order_by("name"), start_ms, end_ms).run()
    items = [_serialize_backtest_alert(body.kind, episode) for episode in episodes[:_EPISODES]]
    return {"total": len(episodes), "items": items}


@router.get(
    "/alerts/rules/{id:rule_id}", operation_id="get_rule", response=RuleItem, by_alias=True, summary="Get an alert rule"
)
def get_rule(request: HttpRequest, rule_id: int) -> dict[str, Any]:
    """Return an alert rule."""
    return serialize_rule(_get_rule_or_404(request, rule_id))


@router.put(
    "/alerts/rules/{id:rule_id}",
    operation_id="change_rule",
    response=SavedRule,
    by_alias=True,
    summary="Update an alert rule",
)
def change_rule(request: HttpRequest, rule_id: int, body: RuleDocument) -> dict[str, Any]:
    """Replace an alert rule. Its alerts stay open if they still apply, unless you change `kind` or `sum`."""
    rule = acting.save_rule(get_api_actor(request), body, _get_rule_or_404(request, rule_id))
    return serialize_rule(rule) | {"warnings": list_rule_warnings(body)}


@router.delete(
    "/alerts/rules/{id:rule_id}", operation_id="delete_rule", response={204: None}, summary="Delete an alert rule"
)
def delete_rule(request: HttpRequest, rule_id: int) -> Status[None]:
    """Delete a rule with its alerts and their history."""
    acting.delete_rule(get_api_actor(request), _get_rule_or_404(request, rule_id))
    return Status(HTTPStatus.NO_CONTENT, None)


def _get_rule_or_404(request: HttpRequest, rule_id: int) -> Rule:
    return get_visible_rule_or_404(RuleAccess.from_rights(get_api_rights(request)), rule_id)


def _serialize_backtest_alert(kind: Kind, episode: backtest.SimulatedAlert) -> dict[str, Any]:
    return {
        "broker_id": episode.broker.pk,
        "vhost": episode.vhost if kind in {Kind.QUEUE, Kind.EXCHANGE} else None,
        "name": episode.object,
        "began_at": format_timestamp(episode.began_ms),
        "fired_at": format_timestamp(episode.fired_ms),
        "ended_at": format_timestamp(episode.ended_ms),
        "peak": serialize_number_or_infinity(episode.peak),
    }

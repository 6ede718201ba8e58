"""API endpoints that export and import all alert rules as one YAML file, in the `warren rules` format."""

from functools import partial
from typing import Any

from django.http import HttpRequest, HttpResponse
from ninja import Query, Router, Schema
from pydantic import Field

from brokers.alerts.files import rule_import
from brokers.alerts.files.import_file import prepare_import, read_import_file
from brokers.alerts.files.rules_file import dump_rules
from brokers.alerts.models import Rule
from brokers.alerts.rules.document import RuleDocument
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.guards import require_role
from dashboard.accounts.rights import Role
from dashboard.accounts.rule_access import RuleAccess
from dashboard.alerts.actions import rules as acting
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.openapi import build_openapi_file_response
from dashboard.core.api.yaml_files import FILE_BODY, parse_file_body

router = Router(tags=["alerts"])


class RuleFileQuery(Schema):
    """Options for applying a rules file."""

    dry_run: bool = Field(default=False, description="Return the changes without applying them.")
    prune: bool = Field(
        default=False, description="Delete rules that are not in the file, except operators' own rules."
    )
    accept_conversion: bool = Field(
        default=False, description="Required to save Prometheus rules. Review `conversions` in a dry run first."
    )
    broker: str = Field(
        default="", max_length=200, description="Limit Prometheus rules to this broker name or pattern."
    )


class RuleConversion(Schema):
    """The result of converting one Prometheus rule."""

    name: str
    line: int
    expr: str
    rules: list[dict[str, Any]] = Field(description="The Warren rules, as in a rules file. Empty if not converted.")
    differences: list[str] = Field(description="How the Warren rules differ from the original.")
    reason: str = Field(description="Why the rule was not converted.")
    equivalent: str = Field(description="A sentence that names the closest built-in rule, if there is one.")


class RuleFileChanges(Schema):
    """How a rules file differs from the stored rules."""

    added: list[str]
    changed: dict[str, dict[str, list[Any]]] = Field(description="The old and new value, by rule name and field.")
    same: int = Field(description="The number of unchanged rules.")
    others: list[str] = Field(description="Rules that are not in the file. `prune` deletes them.")
    warnings: list[str] = Field(description="Patterns that match nothing, and unclear or impossible thresholds.")
    conversions: list[RuleConversion] = Field(description="One item for each Prometheus rule in the file.")


class RuleFileRules(Schema):
    """The rules in a file."""

    rules: list[RuleDocument]
    warnings: list[str] = Field(description="Thresholds such as `10.000`, which are read as decimals.")
    conversions: list[RuleConversion] = Field(description="One item for each Prometheus rule in the file.")


@router.get(
    "/alerts/rule-file",
    response={200: None},
    operation_id="export_rule_file",
    summary="Export alert rules",
    openapi_extra=build_openapi_file_response({"text/yaml": "A list of rules."}),
)
def export_rule_file(request: HttpRequest) -> HttpResponse:
    """Return the alert rules that you can see as a YAML file."""
    rules = filter(RuleAccess.from_rights(get_api_rights(request)).may_view, Rule.objects.order_by("name"))
    return HttpResponse(dump_rules(rules), content_type="text/yaml; charset=utf-8")


@router.post(
    "/alerts/rule-file/validate",
    response=RuleFileRules,
    by_alias=True,
    operation_id="validate_rule_file",
    summary="Validate a rules file",
    openapi_extra=FILE_BODY,
)
def validate_rule_file(request: HttpRequest) -> dict[str, Any]:
    """Validate an alert rules file and return its rules as JSON, without storing them.

    If the file is invalid, the response lists the errors with their line numbers.
    """
    file = parse_file_body(request, read_import_file)
    rules = [rule.model_dump(mode="json", by_alias=True) for rule in file.documents]
    return {"rules": rules, "warnings": file.list_decimal_warnings(), "conversions": file.summarize_conversions()}


@router.post(
    "/alerts/rule-file/apply",
    response=RuleFileChanges,
    operation_id="apply_rule_file",
    summary="Apply a rules file",
    openapi_extra=FILE_BODY,
)
def apply_rule_file(request: HttpRequest, query: Query[RuleFileQuery]) -> dict[str, Any]:
    """Add or update the alert rules in a rules file, in one transaction.

    Existing rules are matched by name. Requires the administrator role on all brokers.
    """
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    file = parse_file_body(
        request, partial(prepare_import, broker=query.broker, prune=query.prune, is_accepted=query.accept_conversion)
    )
    documents = file.documents
    if query.prune and not documents:
        raise ProblemError(422, "The file has no rules, so pruning would delete every rule. Nothing was changed.")
    if not query.dry_run:
        if file.conversions and not query.accept_conversion:
            advice = "Review the converted Prometheus rules with dry_run=true, then send accept_conversion=true."
            raise ProblemError(409, f"Nothing was saved. {advice}", {"accept_conversion": advice})
        diff = acting.import_alert_rules(get_api_actor(request), documents, prune=query.prune)
    elif missing := rule_import.find_missing_channels(documents):
        raise ProblemError(409, " ".join(missing))
    else:
        diff = rule_import.preview_rule_import(documents)
    return rule_import.summarize_difference(diff) | {"conversions": file.summarize_conversions()}

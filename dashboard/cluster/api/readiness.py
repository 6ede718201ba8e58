"""The API endpoint that reports what a RabbitMQ upgrade would break."""

import datetime as dt
from collections.abc import Iterator
from typing import Literal

from django.http import HttpRequest, HttpResponse
from ninja import Query, Router, Schema
from pydantic import Field

from brokers.cluster.readiness.changes import UpgradeEffect
from brokers.cluster.readiness.checks import AffectedKind
from brokers.cluster.readiness.releases import format_release
from dashboard.accounts.api.auth import get_api_rights
from dashboard.accounts.guards import get_broker_or_404, require_vhost_access
from dashboard.charts.api.series_rows import encode_csv
from dashboard.cluster.queries.readiness.report import (
    BrokerUnreadableError,
    InvalidUpgradeTargetError,
    ReadinessError,
    ReadinessStatus,
    Report,
    check_upgrade_readiness,
)
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.openapi import build_openapi_media_types
from dashboard.core.api.schemas import Moment, Text, build_json_response, format_timestamp
from dashboard.core.csv_format import escape_spreadsheet_formula

router = Router(tags=["brokers"])
_CSV_HEADER = ("effect", "since", "finding", "title", "kind", "vhost", "name", "detail", "team", "consequence", "fix")


class ReadinessQuery(Schema):
    """Parameters of an upgrade readiness check."""

    target: str = Field("", max_length=20, description="A release series, such as `4.2`. Defaults to the newest.")
    vhost: Text = Field("", max_length=255, description="Only objects in this vhost and those of the whole broker.")
    format: Literal["json", "csv"] = "json"


class UpgradeObject(Schema):
    """An object or client that the upgrade affects."""

    kind: AffectedKind
    vhost: str | None = Field(description="Null for a node, feature flag or plugin.")
    name: str
    detail: str = Field(description="The affected setting.")
    team: str | None = Field(description="The owning team.")


class UpgradeFinding(Schema):
    """A change in a newer RabbitMQ release, with the objects on this broker that the change affects."""

    key: str = Field(description="A stable identifier, such as `transient_queue`.")
    effect: UpgradeEffect
    since: str | None = Field(description="The release series with this change. Null if every upgrade is affected.")
    title: str
    consequence: str
    fix: str
    setting: str | None = Field(description="A rabbitmq.conf line that keeps the old behavior for now.")
    objects: list[UpgradeObject]


class UpgradeStep(Schema):
    """A step of the upgrade path."""

    version: str = Field(description="The release series that runs after this step.")
    title: str
    detail: str


class UpgradeManualCheck(Schema):
    """A change in RabbitMQ whose impact Warren can't detect, so you must check it manually."""

    since: str
    text: str


class UpgradeGap(Schema):
    """Objects that the upgrade check skipped because they could not be read."""

    subject: str
    reason: str


class UpgradeSupport(Schema):
    """The end-of-support dates of a RabbitMQ release series."""

    version: str
    community: dt.date
    commercial: dt.date


class UpgradeReadiness(Schema):
    """A broker's readiness for an upgrade."""

    status: ReadinessStatus
    summary: str
    version: str = Field(description="The oldest version on any node.")
    target: str | None = Field(description="Null if Warren knows no newer release series.")
    whole: bool = Field(description="False if only some vhosts were checked.")
    checked_at: Moment
    steps: list[UpgradeStep]
    findings: list[UpgradeFinding]
    manual_checks: list[UpgradeManualCheck]
    not_checked: list[UpgradeGap]
    support: list[UpgradeSupport] = Field(description="The current release series and all newer ones.")


@router.get(
    "/brokers/{id:broker_id}/upgrade-readiness",
    response=UpgradeReadiness,
    operation_id="get_upgrade_readiness",
    summary="Check upgrade readiness",
    openapi_extra={
        "responses": {
            200: build_openapi_media_types({"text/csv": "One row per affected object."}),
        }
    },
)
def get_upgrade_readiness(request: HttpRequest, broker_id: int, query: Query[ReadinessQuery]) -> HttpResponse:
    """Report what a RabbitMQ upgrade would break.

    The response has the upgrade path, the affected objects and clients, and how to fix them. The objects are read from
    the broker, and only the vhosts that you can see are included.
    """
    broker = get_broker_or_404(get_api_rights(request), broker_id)
    if query.vhost:
        require_vhost_access(get_api_rights(request), broker, query.vhost)
    try:
        report = check_upgrade_readiness(get_api_rights(request), broker, query.target, query.vhost)
    except InvalidUpgradeTargetError as error:
        raise ProblemError(422, errors={"target": str(error)}) from error
    except ReadinessError as error:
        raise ProblemError(503 if isinstance(error, BrokerUnreadableError) else 422, str(error)) from error
    return export_report_as_csv(report) if query.format == "csv" else build_json_response(_serialize_report(report))


def export_report_as_csv(report: Report) -> HttpResponse:
    rows = ([escape_spreadsheet_formula(cell) for cell in row] for row in _generate_csv_rows(report))
    headers = {"Content-Disposition": 'attachment; filename="upgrade-readiness.csv"'}
    return HttpResponse(encode_csv([_CSV_HEADER, *rows]), content_type="text/csv; charset=utf-8", headers=headers)


def _generate_csv_rows(report: Report) -> Iterator[tuple[str, ...]]:
    for gap in report.gaps:
        yield "not_checked", "", "", gap.subject, "", gap.vhost, "", gap.reason, "", "", ""
    for finding in report.findings:
        change = finding.change
        about = change.effect, format_release(change.since), change.key, change.title
        for one in finding.objects:
            yield (
                *about,
                one.kind,
                one.vhost,
                one.name,
                one.detail,
                report.get_owner_name(one),
                change.consequence,
                change.fix,
            )
    for check in report.manual_checks:
        yield "manual", check.version, "", "Manual check", "", "", "", check.text, "", "", ""


def _serialize_report(report: Report) -> dict[str, object]:
    return {
        "status": report.status,
        "summary": report.summary,
        "version": report.version,
        "target": report.target.name if report.target else None,
        "whole": report.whole,
        "checked_at": format_timestamp(report.checked_ms),
        "steps": report.steps,
        "findings": [
            {
                "key": finding.change.key,
                "effect": finding.change.effect,
                "since": format_release(finding.change.since) or None,
                "title": finding.change.title,
                "consequence": finding.change.consequence,
                "fix": finding.change.fix,
                "setting": finding.change.setting or None,
                "objects": [
                    {
                        "kind": one.kind,
                        "vhost": one.vhost or None,
                        "name": one.name,
                        "detail": one.detail,
                        "team": report.get_owner_name(one) or None,
                    }
                    for one in finding.objects
                ],
            }
            for finding in report.findings
        ],
        "manual_checks": [{"since": check.version, "text": check.text} for check in report.manual_checks],
        "not_checked": [{"subject": gap.subject, "reason": gap.reason} for gap in report.gaps],
        "support": [
            {"version": series.name, "community": series.community_support, "commercial": series.commercial_support}
            for series in filter(None, [report.current, *report.targets])
        ],
    }

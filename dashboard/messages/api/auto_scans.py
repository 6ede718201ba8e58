"""API endpoints for automatic scans of dead-letter queues."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any

from django.http import HttpRequest
from django.shortcuts import get_object_or_404
from ninja import Query, Router, Schema, Status
from pydantic import Field

from brokers.auto_scans.models import AutoScanRule
from brokers.auto_scans.safety import DELIVERY_COUNT_RISK
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.guards import get_broker_or_404, require_role
from dashboard.accounts.rights import Role
from dashboard.core.api.schemas import Id, Moment, Page, PageQuery, StrictSchema, Text, build_page, format_timestamp
from dashboard.messages.actions import auto_scans as acting
from dashboard.messages.queries.auto_scans import list_covered_queues

router = Router(tags=["dead letters"])


class NewAutoScanRule(StrictSchema):
    """The dead-letter queues to scan automatically. `vhost` and `queue` are glob patterns."""

    broker_id: Id
    vhost: Text = Field("*", min_length=1, max_length=255)
    queue: Text = Field("*", min_length=1, max_length=255)
    raise_delivery_counts: bool = Field(
        default=False, description=f"Scan quorum queues despite this risk: {DELIVERY_COUNT_RISK}"
    )


class SavedAutoScanRule(Schema):
    """A rule that enables automatic scans."""

    id: int
    broker_id: int
    vhost: str
    queue: str
    raise_delivery_counts: bool


class AutoScannedQueue(Schema):
    """A dead-letter queue that a rule covers."""

    broker_id: int
    vhost: str
    queue: str
    scanned_at: Moment | None
    reason: str | None = Field(description="Why the queue is not scanned automatically. Null if it is.")
    remedy: str | None = Field(description="What would allow automatic scans.")


@router.get(
    "/automatic-scans/rules",
    operation_id="list_auto_scan_rules",
    response=Page[SavedAutoScanRule],
    summary="List automatic scan rules",
)
def list_rules(request: HttpRequest, query: Query[PageQuery]) -> dict[str, Any]:
    """List the rules. Requires the administrator role on all brokers."""
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    rules = AutoScanRule.objects.all()
    return build_page(request, query, list(rules[query.page_slice]), rules.count())


@router.post(
    "/automatic-scans/rules",
    operation_id="add_auto_scan_rule",
    response={201: SavedAutoScanRule},
    summary="Add an automatic scan rule",
)
def add_rule(request: HttpRequest, body: NewAutoScanRule) -> Status[AutoScanRule]:
    """Add a rule, or replace the one with the same patterns. Requires the administrator role on all brokers."""
    broker = get_broker_or_404(get_api_rights(request), body.broker_id)
    rule = acting.add_rule(
        get_api_actor(request), broker, body.vhost, body.queue, raise_delivery_counts=body.raise_delivery_counts
    )
    return Status(HTTPStatus.CREATED, rule)


@router.delete(
    "/automatic-scans/rules/{id:rule_id}",
    operation_id="delete_auto_scan_rule",
    response={204: None},
    summary="Delete an automatic scan rule",
)
def delete_rule(request: HttpRequest, rule_id: int) -> Status[None]:
    """Delete a rule. Stored scans stay until they expire. Requires the administrator role on all brokers."""
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    acting.delete_rule(get_api_actor(request), get_object_or_404(AutoScanRule, pk=rule_id))
    return Status(HTTPStatus.NO_CONTENT, None)


@router.get(
    "/automatic-scans/queues",
    operation_id="list_auto_scan_queues",
    response=Page[AutoScannedQueue],
    summary="List automatically scanned queues",
)
def list_queues(request: HttpRequest, query: Query[PageQuery]) -> dict[str, Any]:
    """List the queues that the rules cover, blocked ones first. Requires the administrator role on all brokers."""
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    queues = list_covered_queues()
    items = [
        AutoScannedQueue(
            broker_id=queue.broker.pk,
            vhost=queue.vhost,
            queue=queue.name,
            scanned_at=format_timestamp(queue.scanned_ms),
            reason=queue.status.reason or None,
            remedy=queue.status.remedy or None,
        )
        for queue in queues[query.page_slice]
    ]
    return build_page(request, query, items, len(queues))

"""API endpoints for scanning and collecting dead-letter queues."""

from dataclasses import replace
from http import HTTPStatus
from typing import Any, Literal

from django.http import HttpRequest
from django.shortcuts import get_object_or_404
from ninja import Query, Router, Schema, Status
from pydantic import Field

from brokers.alerts.rules.document_fields import Exclude, Include
from brokers.core.units.patterns import escape_glob
from brokers.messages.follow.safety import DELIVERY_COUNT_RISK
from brokers.messages.followed.models import AutoScanRule
from brokers.registry.models import Broker
from brokers.registry.pattern_check import PatternCheck
from brokers.registry.selection import NameSelection
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.audit import ActionRefusedError, Actor
from dashboard.accounts.guards import get_broker_or_404, require_role
from dashboard.accounts.rights import Role
from dashboard.core.api.schemas import Id, Moment, Page, PageQuery, StrictSchema, Text, build_page, format_timestamp
from dashboard.messages.actions import auto_scans as acting
from dashboard.messages.queries.auto_scan_preview import MAX_QUEUES, QueueKey, Verdict
from dashboard.messages.queries.auto_scans import list_covered_queues

router = Router(tags=["dead letters"])


_Mode = Literal["scan", "collect"]
_QUESTION = "What to answer at `/protocol` before Warren can collect a queue’s messages unchanged."
_PUT_BACK = "Start a Put back job for each queue that is no longer collected."


class ConfirmedQueue(StrictSchema):
    """A queue that the rule matches."""

    vhost: Text = Field(min_length=1, max_length=255)
    queue: Text = Field(min_length=1, max_length=255)


class RulePatterns(Schema):
    """`vhost` and `queue` are glob patterns. `include` replaces the default `queue`."""

    broker_id: Id
    vhost: Text = Field("*", min_length=1, max_length=255)
    queue: Text = Field("*", min_length=1, max_length=255)
    include: Include = []
    exclude: Exclude = []

    @property
    def selection(self) -> NameSelection:
        return NameSelection.from_fields("" if self.queue == "*" else self.queue, self.include, self.exclude)


class ModeVerdict(Schema):
    """Whether one mode would work for a queue."""

    reason: str | None = Field(description="Why it wouldn't. Null if it would.")
    remedy: str | None
    sets_policy: bool = Field(description="Whether this assumes `allow_policy`.")


class PreviewedQueue(Schema):
    """A queue that the patterns match, as the broker reports it now."""

    vhost: str
    queue: str
    ready: int | None
    retention_ms: int | None = Field(description="The queue's message TTL, after which collected messages are deleted.")
    raises_delivery_counts: bool = Field(description="Whether scans require `raise_delivery_counts`.")
    other_reader: str | None = Field(
        description="Who else reads the queue. Collecting then requires `accept_other_readers`."
    )
    unknown_readers: str | None = Field(description="Why Warren can miss other readers.")
    warning: str | None = Field(description=_QUESTION)
    scan: ModeVerdict
    collect: ModeVerdict


class AutoScanRulePreview(Schema):
    """What a rule would do."""

    queues: list[PreviewedQueue]
    unchecked: int = Field(description="How many more queues match.")


class NewAutoScanRule(RulePatterns, StrictSchema):
    """The dead-letter queues to scan or collect. `include` replaces the default `queue`."""

    raise_delivery_counts: bool = Field(
        default=False, description=f"Scan quorum queues despite this risk: {DELIVERY_COUNT_RISK}"
    )
    mode: _Mode | None = Field(None, description="Defaults to `scan`, unless that would stop collecting.")
    queues: list[ConfirmedQueue] = Field(
        [],
        max_length=MAX_QUEUES,
        description="The queues to check now. With `collect`, this confirms them, in addition to earlier ones. Warren "
        "then holds the only copy of their messages, losing its key loses them, and outside depth alerts read 0.",
    )
    allow_policy: bool = Field(
        default=False, description="Remove the delivery limits of `queues` with a permanent policy for each."
    )
    accept_other_readers: bool = Field(
        default=False, description="Collect `queues` although another client reads them, and take its messages."
    )
    put_back: bool = Field(default=False, description=_PUT_BACK)


class RuleDeletion(Schema):
    """What happens to the collected messages."""

    put_back: bool = Field(default=False, description=_PUT_BACK)


class SavedAutoScanRule(Schema):
    """A rule that enables automatic scans or collecting."""

    id: int
    broker_id: int
    vhost: str
    queue: str = Field(description="Empty if `include` has several patterns.")
    include: Include
    exclude: Exclude
    raise_delivery_counts: bool
    mode: _Mode
    warning: str | None = Field(
        None,
        description=f"{_QUESTION} Also reports an exclusion that matches nothing. Only set when the rule is saved.",
    )


class AutoScannedQueue(Schema):
    """A dead-letter queue that a rule covers."""

    broker_id: int
    vhost: str
    queue: str
    scanned_at: Moment | None
    reason: str | None = Field(
        description="Why the queue is not scanned automatically, or not collected now. Null if it is."
    )
    remedy: str | None = Field(description="What would allow automatic scans or collecting.")
    mode: _Mode
    pending: bool = Field(description="Whether `reason` is null only because the queue hasn't been checked yet.")
    needs_confirmation: bool = Field(description="Whether a rule would collect the queue once it is confirmed.")
    collected: int | None = Field(description="How many of a collected queue's messages Warren holds.")
    retention_ms: int | None = Field(description="How long Warren keeps a collected queue's messages.")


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
    return build_page(request, query, list(map(_serialize_rule, rules[query.page_slice])), rules.count())


@router.post(
    "/automatic-scans/rules",
    operation_id="add_auto_scan_rule",
    response={201: SavedAutoScanRule},
    summary="Add an automatic scan rule",
)
def add_rule(request: HttpRequest, body: NewAutoScanRule) -> Status[SavedAutoScanRule]:
    """Add a rule, or replace the one with the same patterns. Requires the administrator role on all brokers."""
    broker = get_broker_or_404(get_api_rights(request), body.broker_id)
    actor = get_api_actor(request)
    rule = acting.load_rule(broker, body.vhost, body.selection)
    rule.mode = body.mode or rule.mode
    rule.raise_delivery_counts = body.raise_delivery_counts
    queues = [(one.vhost, one.queue) for one in body.queues]
    accepted = queues if body.accept_other_readers else []
    change = acting.save_rule(actor, rule, queues, allow_policy=body.allow_policy, accepted=accepted)
    if body.put_back:
        _put_back(actor, broker, change.stopped)
    saved = _serialize_rule(rule)
    if saved.mode == "collect":
        saved.warning = next((one.protocol_question for one in change.checked if one.protocol_question), None)
    if body.exclude:
        unmatched = PatternCheck().find_warning("queue", escape_glob(broker.name), rule.vhost, rule.selection, "rule")
        saved.warning = " ".join(filter(None, (saved.warning, unmatched))) or None
    return Status(HTTPStatus.CREATED, saved)


@router.delete(
    "/automatic-scans/rules/{id:rule_id}",
    operation_id="delete_auto_scan_rule",
    response={204: None},
    summary="Delete an automatic scan rule",
)
def delete_rule(request: HttpRequest, rule_id: int, query: Query[RuleDeletion]) -> Status[None]:
    """Delete a rule. Stored scans and collected messages stay. Requires the administrator role on all brokers."""
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    actor = get_api_actor(request)
    rule = get_object_or_404(AutoScanRule, pk=rule_id)
    stopped = acting.delete_rule(actor, rule)
    if query.put_back:
        _put_back(actor, rule.broker, stopped)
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
            mode="collect" if queue.status.is_collected else "scan",
            pending=queue.status.state == "pending",
            needs_confirmation=queue.status.unconfirmed_rule is not None or queue.status.has_other_reader,
            collected=queue.collected,
            retention_ms=queue.ttl_ms,
        )
        for queue in queues[query.page_slice]
    ]
    return build_page(request, query, items, len(queues))


@router.get(
    "/automatic-scans/preview",
    operation_id="preview_auto_scan_rule",
    response=AutoScanRulePreview,
    summary="Preview an automatic scan rule",
)
def preview_rule(request: HttpRequest, query: Query[RulePatterns]) -> AutoScanRulePreview:
    """Check which matching queues can be scanned or collected. Requires the administrator role on all brokers."""
    broker = get_broker_or_404(get_api_rights(request), query.broker_id)
    preview = acting.preview_rule(get_api_actor(request), acting.load_rule(broker, query.vhost, query.selection))
    queues = [
        PreviewedQueue(
            vhost=one.vhost,
            queue=one.name,
            ready=one.ready,
            retention_ms=one.ttl_ms,
            raises_delivery_counts=one.raises_counts,
            other_reader=one.other_reader or None,
            unknown_readers=one.unknown_readers or None,
            warning=one.protocol_question or None,
            scan=_serialize_verdict(one.scan),
            collect=_serialize_verdict(one.collect),
        )
        for one in preview.queues
    ]
    return AutoScanRulePreview(queues=queues, unchecked=preview.unchecked)


def _serialize_rule(rule: AutoScanRule) -> SavedAutoScanRule:
    fields = {name: getattr(rule, name) for name in ("id", "broker_id", "vhost", "raise_delivery_counts", "mode")}
    selection = replace(rule.selection, include=rule.selection.include or ("*",))
    return SavedAutoScanRule.model_validate(fields | selection.to_fields("queue"))


def _serialize_verdict(verdict: Verdict) -> ModeVerdict:
    reason, remedy, _ = verdict.obstacle or (None, None, None)
    return ModeVerdict(reason=reason, remedy=remedy, sets_policy=verdict.sets_policy)


def _put_back(actor: Actor, broker: Broker, stopped: list[QueueKey]) -> None:
    if errors := acting.put_back_queues(actor, broker, stopped).errors:
        raise ActionRefusedError(" ".join(["Collecting has stopped.", *errors]))

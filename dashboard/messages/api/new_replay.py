"""Parses and previews a replay for the API and MCP, which both take the fields of `NewReplay`."""

from typing import Any

import msgspec
from pydantic import ValidationError

from brokers.core.text.field_errors import describe_pydantic_error
from brokers.messages.index.selection import Selection
from brokers.messages.jobs.preview.scan_sample import ScanSelectionSummary
from brokers.messages.ledger.spec import HOLD_AFTER, HOLD_NONE, MessageSelection, ReplaySpec, Spec, Target
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor
from dashboard.accounts.guards import get_broker_or_404, require_vhost_access
from dashboard.accounts.rights import Rights
from dashboard.common.confirmations.contract import issue_confirmation_token
from dashboard.core.api import timestamps
from dashboard.messages.actions.replay_authorization import authorize_replay
from dashboard.messages.actions.replay_confirmation import preview_replay
from dashboard.messages.actions.replay_request import InvalidReplayError, JobRequest, build_request
from dashboard.messages.actions.replay_sources import select_in_scan
from dashboard.messages.actions.replays import simulate_replay
from dashboard.messages.api.new_replay_schemas import Filters, NewReplay
from dashboard.messages.queries.collected import describe_omitted_by_replay, replays_from_archive


def parse_replay_fields(rights: Rights, **fields: Any) -> JobRequest:
    """Parse fields that didn't come through the API. Raises InvalidReplayError."""
    try:
        body = NewReplay.model_validate(fields)
    except ValidationError as error:
        fault = error.errors()[0]
        raise InvalidReplayError(f"{fault['loc'][0]}: {describe_pydantic_error(fault)}") from error
    return parse_new_replay(rights, body)


def parse_new_replay(rights: Rights, body: NewReplay) -> JobRequest:
    """Raises Http404, RefusedError, InvalidReplayError and ScanUnavailableError."""
    broker = get_broker_or_404(rights, body.broker_id)
    require_vhost_access(rights, broker, body.vhost)
    target_broker = None if body.to_broker_id is None else get_broker_or_404(rights, body.to_broker_id)
    requested = body.inbox if body.scan_id is None else bool(body.inbox)
    from_archive = replays_from_archive(broker.pk, body.vhost, body.queue, requested=requested)
    spec = ReplaySpec(
        body.vhost,
        body.queue,
        target=_parse_target(body),
        select=_parse_filters(body.filters) if body.filters else MessageSelection(),
        first=body.first,
        rate=body.rate,
        canary=body.canary,
        stop_after=body.stop_after,
        from_archive=from_archive or body.undo_of is not None,
        undo_of=body.undo_of,
        keeps_undo=body.keep_undo,
        hold_after=HOLD_NONE if body.often else HOLD_AFTER,
        allow_policy=body.allow_policy,
        pause_on_failures=body.pause_on_failures,
        max_backlog=body.max_backlog,
        retry_answers=dict.fromkeys(body.doesnt_retry, "no"),
    )
    return build_request(broker, spec, target_broker, body.header_edits, _parse_scan(rights, broker, spec, body))


def _parse_target(body: NewReplay) -> Target:
    named = body.to_queue is not None, body.to_exchange is not None, body.to_own_queue, body.to_original_exchange
    if sum(named) > 1:
        raise InvalidReplayError("Choose only one target: the source queue, another queue or an exchange.")
    if body.to_exchange is not None:
        return Target("exchange", exchange=body.to_exchange, key=body.key, vhost=body.to_vhost)
    if body.key is not None:
        raise InvalidReplayError("A routing key requires a target exchange.")
    if body.to_original_exchange:
        return Target("origin", vhost=body.to_vhost)
    if body.to_queue is not None:
        return Target("queue", body.to_queue, vhost=body.to_vhost, keep_routing_key=body.keep_routing_key)
    return Target("own_queue", vhost=body.to_vhost, keep_routing_key=body.keep_routing_key)


def _parse_filters(filters: Filters) -> MessageSelection:
    values = filters.model_dump()
    for name in ("died_after", "died_before"):
        at_ms = timestamps.parse_timestamp_field(f"filters.{name}", values[name])
        values[name] = None if at_ms is None else at_ms // 1000
    return msgspec.convert(values, MessageSelection)


def _parse_scan(rights: Rights, broker: Broker, spec: Spec, body: NewReplay) -> ScanSelectionSummary | None:
    if body.scan_id is None:
        if body.variants or body.q:
            raise InvalidReplayError("Required with `variants` or `q`.", "scan_id")
        return None
    chosen = spec.select
    if spec.first or chosen != MessageSelection(digests=chosen.digests, groups=chosen.groups, text=chosen.text):
        problem = "With a scan, omit `first` and all filters except `groups`, `digests` and `text`."
        raise InvalidReplayError(problem, "scan_id")
    variants = tuple(body.variants or ())
    selection = Selection(chosen.groups, chosen.digests, chosen.text, variants=variants, query=body.q or "")
    return select_in_scan(rights, broker, spec, selection, body.scan_id)


def describe_dry_run(actor: Actor, request: JobRequest) -> dict[str, Any]:
    """Run a dry run, and return the fields of a `DryRunAnswer`, with the report's other fields."""
    report = simulate_replay(authorize_replay(actor, request, "dry_run"), request)
    preview = preview_replay(request, report)
    return {
        **msgspec.to_builtins(report),
        "warnings": report.warnings,
        "redelivery_warning": preview.warning,
        "undo": preview.undo,
        "confirmation": issue_confirmation_token(actor, preview),
        "collected_note": describe_omitted_by_replay(request.broker.pk, request.spec),
    }

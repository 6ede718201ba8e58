"""Decides whether a user may replay messages from a source to a target.

Each entry point calls `authorize_replay` once, before it reads from a broker. The replay actions require its result.
"""

from dataclasses import dataclass
from typing import Literal

from brokers.messages.ledger.replay_job import describe_target
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor, record_refusal
from dashboard.accounts.guards import PermissionTarget, RefusedError, require_permission
from dashboard.messages.actions.replay_request import ReplayRequest
from dashboard.messages.queries.replays.job_permissions import list_requirements

Attempt = Literal["dry_run", "start"]


@dataclass(frozen=True, slots=True)
class ReplayAccess:
    """Proof that an actor may replay from a vhost to a target. Only `authorize_replay` creates one."""

    actor: Actor
    broker: Broker
    vhost: str
    target: PermissionTarget
    may_delete: bool

    def require_scope(self, request: ReplayRequest) -> None:
        """Raise RefusedError if the request goes beyond what was authorized."""
        is_same_route = request.vhost == self.vhost and _get_target(self.broker, request) == self.target
        if not is_same_route or (request.away == "nowhere" and not self.may_delete):
            raise RefusedError("This replay differs from the one that was authorized. Nothing was sent.")

    def validate_request(self, request: ReplayRequest) -> ReplayRequest:
        """Return the normalized request. Raises RefusedError and InvalidReplayError."""
        self.require_scope(request)
        return _normalize_and_validate(self.broker, request)


def authorize_replay(
    actor: Actor, broker: Broker, request: ReplayRequest, attempt: Attempt | None = None
) -> ReplayAccess:
    """Require the replay permission on the source and target vhosts, and the purge permission for a deletion.

    With `attempt`, the request is validated first, and a refusal on the source is audited. A dialog omits `attempt`,
    because it needs the decision before its request is complete.

    Raises Http404 for a broker or vhost that the actor can't see, RefusedError (403) and InvalidReplayError.
    """
    if attempt:
        request = _normalize_and_validate(broker, request)
    target = _get_target(broker, request)
    source = PermissionTarget(broker, request.vhost)
    deletes = request.away == "nowhere"
    for permission, place in list_requirements(source, target, deletes=deletes):
        try:
            require_permission(actor.rights, permission, place.broker, place.vhost)
        except RefusedError as error:
            if attempt and place == source:
                action, intent = describe_attempt(broker, request, attempt)
                record_refusal(
                    actor, action, str(error), broker=broker, vhost=request.vhost, subject=request.queue, intent=intent
                )
            raise
    return ReplayAccess(actor, broker, request.vhost, target, may_delete=deletes)


def describe_attempt(broker: Broker, request: ReplayRequest, attempt: Attempt) -> tuple[str, dict[str, object]]:
    """Return the action name and intent for a normalized request's audit entry."""
    target: dict[str, object] = {
        "to": describe_target(request.job_spec, request.to_broker),
        "to_broker_id": (request.to_broker or broker).pk,
        "to_vhost": request.target_vhost,
    }
    if attempt == "dry_run":
        return "letters.dry_run", target
    intent: dict[str, object] = {
        **target,
        "first": request.first,
        "rate": request.rate,
        "canary": request.canary or None,
        "chosen": not request.select.selects_all,
        "groups": request.select.group_keys or None,
        "also_replayed_often": request.often or None,
        "pause_on_failures": request.job_spec.pause_on_failures or None,
        "max_backlog": request.job_spec.max_backlog,
        "undo_of": request.undo_of,
        "keeps_undo": request.job_spec.keeps_undo or None,
        **request.describe_message_options(),
    }
    if request.edit is not None:
        intent |= {"digest": request.select.digests[0], "edited": request.edited_parts, "original": "removed"}
    return request.audit_action, intent


def _get_target(broker: Broker, request: ReplayRequest) -> PermissionTarget:
    return PermissionTarget(request.to_broker or broker, request.target_vhost)


def _normalize_and_validate(broker: Broker, request: ReplayRequest) -> ReplayRequest:
    request = request.normalize(broker)
    request.validate()
    return request

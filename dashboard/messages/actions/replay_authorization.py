"""Decides whether a user may start a replay, a deletion or an archive job.

Each entry point calls `authorize_replay` once, before it reads from a broker. The replay actions require its result.
"""

from dataclasses import dataclass
from typing import Final, Literal

from brokers.messages.ledger.replay_job import describe_target
from brokers.messages.ledger.spec import HOLD_NONE, ArchiveSpec, DeleteSpec, ReplaySpec
from dashboard.accounts.audit import Actor, record_refusal
from dashboard.accounts.guards import RefusedError, require_permission
from dashboard.messages.actions.replay_request import JobRequest
from dashboard.messages.queries.replays.job_permissions import Requirement, list_requirements

Attempt = Literal["dry_run", "start"]
_ACTIONS: Final = {ReplaySpec: "letters.replay", ArchiveSpec: "letters.archive", DeleteSpec: "letters.delete"}


@dataclass(frozen=True, slots=True)
class ReplayAccess:
    """Proof that an actor has these permissions. Only `authorize_replay` creates one."""

    actor: Actor
    granted: list[Requirement]

    def require_scope(self, request: JobRequest) -> None:
        """Raise RefusedError if the request goes beyond what was authorized."""
        required = list_requirements(request.spec, request.broker, request.target_broker)
        if any(requirement not in self.granted for requirement in required):
            raise RefusedError("This replay differs from the one that was authorized. Nothing was sent.")


def authorize_replay(actor: Actor, request: JobRequest, attempt: Attempt | None = None) -> ReplayAccess:
    """Require the replay permission on the source queue and target vhost, and the purge permission for a deletion.

    With `attempt`, the request is validated first, and a refusal on the source is audited. A dialog omits `attempt`,
    because it needs the decision before its request is complete.

    Raises Http404 for a broker or vhost that the actor can't see, RefusedError (403) and InvalidReplayError.
    """
    if attempt:
        request.validate()
    broker = request.broker
    spec = request.spec
    requirements = list_requirements(spec, broker, request.target_broker)
    for permission, place in requirements:
        try:
            require_permission(actor.rights, permission, place.broker, place.vhost, place.queue)
        except RefusedError as error:
            if attempt and (place.broker, place.vhost) == (broker, spec.vhost):
                action, intent = describe_attempt(request, attempt)
                record_refusal(
                    actor, action, str(error), broker=broker, vhost=spec.vhost, subject=spec.queue, intent=intent
                )
            raise
    return ReplayAccess(actor, requirements)


def describe_attempt(request: JobRequest, attempt: Attempt) -> tuple[str, dict[str, object]]:
    """Return the action name and intent for a request's audit entry."""
    spec = request.spec
    intent: dict[str, object] = {
        "to": describe_target(spec, request.target_broker),
        "to_broker_id": request.target_broker.pk,
        "to_vhost": spec.target_vhost,
    }
    if attempt == "dry_run":
        return "letters.dry_run", intent
    intent |= {
        "first": spec.first,
        "rate": spec.rate,
        "canary": spec.canary or None,
        "chosen": not spec.select.selects_all,
        "groups": spec.select.group_keys or None,
        "pause_on_failures": spec.pause_on_failures or None,
        "max_backlog": spec.max_backlog,
        "undo_of": spec.undo_of,
        "keeps_undo": spec.keeps_undo or None,
    }
    if isinstance(spec, ReplaySpec):
        intent |= {"also_replayed_often": spec.hold_after == HOLD_NONE or None, **describe_message_options(spec)}
    if request.edit is not None:
        edit = {"digest": spec.select.digests[0], "edited": request.edited_parts, "original": "removed"}
        return "letters.edit", intent | edit
    return _ACTIONS[type(spec)], intent


def describe_message_options(spec: ReplaySpec) -> dict[str, object]:
    """Return the options that change a message, for the audit log."""
    return {
        "keep_routing_key": spec.target.keep_routing_key or None,
        "header_edits": [f"{action} {path}" for path, action in spec.header_edits.items()] or None,
    }

"""Runs audited actions: checks the permission, records the intent, and then records the outcome.

The pages, the API and the command line all use `act`:

    with act(get_request_actor(request), "broker.pause", needs=Role.ADMINISTRATOR, broker=broker) as done:
        pause(broker)
        done.detail = "Polling is paused."

A long action continues in a job, with `done.hand_over_to_background_job(job)`. The job closes its entry.
"""

import getpass
import logging
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any

from django.db import DatabaseError, transaction
from django.http import HttpRequest

from brokers.core import clock
from brokers.core.nul_characters import VISIBLE_NUL, replace_nul_characters
from brokers.core.text.secret_names import is_secret_name
from brokers.findings.models import DetectorRecord
from brokers.jobs.models import Job, JobState
from brokers.jobs.queue_owners import find_team_id
from brokers.jobs.signals import job_ended
from brokers.messages.ledger.spec import REPLAY
from brokers.messages.ledger.state import load_state
from brokers.messages.signals import limit_policy_kept
from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.secrets import hide_secrets
from brokers.registry.models import Broker
from brokers.timeline.own_changes import record_affected_object
from dashboard.accounts.audit_changes import diff_fields
from dashboard.accounts.guards import PermissionTarget, RefusedError, describe_missing_permission, describe_missing_role
from dashboard.accounts.models import AuditChange, AuditEntry
from dashboard.accounts.request_info import get_client_ip_address
from dashboard.accounts.rights import Permission, QueueName, Rights, Role, Scope, get_request_rights

_LEAVES_BROKER_UNCHANGED = r"^(alert|problem|rule|team|note|annotation|message|letter)s?\."
_MAX_DETAIL = 2000
_INTENT_TEXT_MOST = 1000
HIDDEN = "hidden"
_USERINFO = re.compile(r"(\b[a-z][a-z0-9+.-]*://)[^\s/]*@", re.IGNORECASE)
_BEARER = re.compile(r"\b(wrn_[\w-]{16,}|(?:Bearer|Basic)\s+[\w.+/=~-]{16,})", re.IGNORECASE)

logger = logging.getLogger(__name__)


class ActionSource(StrEnum):
    """The interface through which an action was started."""

    PAGE = "page"
    API = "api"
    COMMAND = "command"
    START = "start"
    SSO = "sso"


class ActionOutcome(StrEnum):
    """The outcome of an audited action, as stored in the audit log once the action ends."""

    DONE = "done"
    REFUSED = "refused"
    FAILED = "failed"
    CANCELLED = "cancelled"
    # The broker did not respond, and Warren could not find out whether the change was made.
    UNKNOWN = "unknown"


class ActionRefusedError(Exception):
    """The action is not possible in the current state, and nothing was changed. The message is shown to the user."""


@dataclass(frozen=True, slots=True)
class Actor:
    """The user who performs an action, with their IP address and the interface used, such as the API.

    Management commands and startup tasks have no signed-in user, so their `rights.user_id` is None.
    """

    rights: Rights
    via: ActionSource
    who: str
    address: str | None = None


@dataclass(slots=True)
class AuditedAction:
    """An audited action in progress. Set `detail` to the result message for the audit log."""

    entry_id: int
    detail: str = field(default="")
    # The queues that the actor may use only through a team's grant. See `Job.team_queues`.
    team_queues: list[tuple[str, str, int | None]] = field(default_factory=list)
    _job_id: int | None = field(default=None, init=False)

    def hand_over_to_background_job(self, job: Job) -> None:
        """Hand the action over to a background job, which will write the outcome to the audit entry.

        Call this in the transaction that creates the job. Otherwise, a crash could leave the entry without an outcome.
        """
        with transaction.atomic():
            locked = Job.objects.select_for_update().get(pk=job.pk)
            locked.audit_id = job.audit_id = self.entry_id
            locked.team_queues = job.team_queues = self.team_queues or None
            locked.save(update_fields=["audit_id", "team_queues"])
            self._job_id = locked.pk
            if not locked.is_live:
                _record_job_outcome(locked)

    def add_details(self, **more: Any) -> None:
        """Add details to the audit entry, with secrets redacted. Call this before the action changes anything."""
        _add_details(self.entry_id, more)

    def record_change(
        self, before: Mapping[str, Any] | None, after: Mapping[str, Any] | None, subject: str = ""
    ) -> None:
        """Record the fields that differ between two versions of an object.

        `before` is None for a new object, and `after` is None for a deleted one. `subject` names the object, and
        defaults to the audit entry's subject. Secret values are not recorded.
        """
        self.record_changes([(before, after, subject)])

    def record_changes(self, objects: Iterable[tuple[Mapping[str, Any] | None, Mapping[str, Any] | None, str]]) -> None:
        """Record changes to many objects at once, given as (before, after, subject) tuples."""
        AuditChange.objects.bulk_create(
            AuditChange(
                entry_id=self.entry_id,
                subject=_sanitize_text(subject, 255),
                before=redact_secrets(fields[0]),
                after=redact_secrets(fields[1]),
            )
            for before, after, subject in objects
            if (fields := diff_fields(before, after))
        )

    def is_handed_over_to_background_job(self) -> bool:
        """Return whether the action was handed over to a background job, and that job exists in the database."""
        return self._job_id is not None and Job.objects.filter(pk=self._job_id, audit_id=self.entry_id).exists()


def get_request_actor(
    request: HttpRequest, via: ActionSource = ActionSource.PAGE, rights: Rights | None = None
) -> Actor:
    """Return the actor for a request. It has the permissions of the request's user, unless `rights` is given."""
    rights = get_request_rights(request) if rights is None else rights
    return Actor(rights, via, rights.username or "nobody", get_client_ip_address(request))


def get_command_line_actor() -> Actor:
    """Return an actor with all permissions, because anyone who can run a command has the database and the keys."""
    return Actor(_EVERYTHING, ActionSource.COMMAND, f"{_get_system_username()} on the command line")


def get_startup_actor() -> Actor:
    return Actor(_EVERYTHING, ActionSource.START, "Warren at start")


@contextmanager
def act(
    actor: Actor,
    action: str,
    *,
    needs: Role | None,
    permission: Permission | None = None,
    broker: Broker | None = None,
    vhost: str = "",
    queues: Sequence[QueueName] = (),
    subject: str = "",
    intent: Mapping[str, Any] | None = None,
    also: PermissionTarget | None = None,
) -> Iterator[AuditedAction]:
    """Check the actor's permission, then run the `with` block and record it in the audit log.

    - `action`: a name such as `broker.add`.
    - `needs`: the role that the actor must have, or None.
    - `permission`: the permission that the actor must have, or None.
    - `broker`, `vhost`: the scope of the check. If `broker` is None, the actor needs access to all brokers.
    - `queues`: the only queues that the action uses. Without them, a team's grant isn't enough. If a team's grant is
      needed, the action's job is canceled once a queue changes its owner.
    - `also`: a second broker or vhost to check, such as the destination of a replay.
    - `subject`: the name of the affected object. It defaults to the first of `queues`.
    - `intent`: JSON that describes the change. Leave secrets out, because redaction can miss them. If it names a
      destination under `to`, also include `to_broker_id` and `to_vhost`, so that the audit log can hide the destination
      from users without access to it.

    If the check fails, the refusal is logged and RefusedError (403) is raised. The check doesn't hide brokers that the
    user can't see, so call `guards.get_broker_or_404` first.

    The audit entry is committed before the block runs, so calling this inside a transaction raises RuntimeError. The
    entry's outcome is set afterward: "done" on success, "refused" for ActionRefusedError, and "failed" for other
    exceptions. If the action continues in a job, the job sets the outcome. If the process is killed, the outcome stays
    empty.

    Exceptions are re-raised. Because their text may contain secrets, a failed entry stores only the exception's
    user-facing message (its `detail` attribute) or its type.
    """
    names = [queue for queue in queues if isinstance(queue, str)]
    subject = subject or next(iter(names), "")
    team_queues = []
    # The owners are read before the check, so that a change in between cancels the job.
    has_team = any(scope.team_id for scope in actor.rights.scopes)
    if broker and has_team and _get_permission_error(actor.rights, needs, permission, PermissionTarget(broker, vhost)):
        team_queues = [(vhost, name, find_team_id(broker.pk, vhost, name)) for name in names]
    places = [PermissionTarget(broker, vhost, queue) for queue in queues or [None]] + ([also] if also else [])
    errors = (_get_permission_error(actor.rights, needs, permission, place) for place in places)
    if detail := next(filter(None, errors), ""):
        record_refusal(actor, action, detail, broker=broker, vhost=vhost, subject=subject, intent=intent)
        raise RefusedError(detail)
    entry = _create_entry(actor, action, broker=broker, vhost=vhost, subject=subject, intent=intent)
    running = AuditedAction(entry.pk, team_queues=team_queues)
    try:
        yield running
    except BaseException as error:
        if not running.is_handed_over_to_background_job():
            try:
                _record_outcome(entry.pk, *_get_audit_outcome_for_error(error))
            except DatabaseError:
                # If the disk is full, the action's own error is more useful than this one.
                logger.exception("Audit entry %s has no outcome", entry.pk)
        raise
    if not running.is_handed_over_to_background_job():
        _record_outcome(entry.pk, ActionOutcome.DONE, running.detail)


@contextmanager
def audit_limit_policy(verb: str, broker: Broker, policy: Policy, *, operator: bool) -> Iterator[AuditedAction]:
    """Record a change that Warren makes by itself to one of its own policies."""
    actor = Actor(_EVERYTHING, ActionSource.START, "Warren")
    with act(actor, f"policy_copy.{verb}", needs=None, broker=broker, vhost=policy.vhost, subject=policy.name) as done:
        kind = "operator_policy" if operator else "policy"
        operation = f"{kind}.delete" if verb == "remove" else f"{kind}.set"
        record_affected_object(broker, done.entry_id, operation, {"vhost": policy.vhost, "name": policy.name})
        yield done


def record_refusal(
    actor: Actor,
    action: str,
    reason: str,
    *,
    broker: Broker | None,
    vhost: str,
    subject: str,
    intent: Mapping[str, Any] | None,
) -> None:
    """Record that the actor lacked the permission for an action. See `act` for the arguments."""
    _create_entry(actor, action, broker=broker, vhost=vhost, subject=subject, intent=intent, refusal=reason)


def redact_secrets(value: Any) -> Any:
    """Return a JSON value without bearer tokens, credentials in URLs, and values under keys such as `password`."""
    if isinstance(value, Mapping):
        return {
            _sanitize_text(str(key), 100): HIDDEN if is_secret_name(str(key)) and item else redact_secrets(item)
            for key, item in value.items()
        }
    if isinstance(value, (list, tuple, set, frozenset)):
        return [redact_secrets(item) for item in value]
    if value is None or isinstance(value, (bool, int, float)):
        return value
    return _sanitize_text(str(value), _INTENT_TEXT_MOST)


def _get_permission_error(
    rights: Rights, needs: Role | None, permission: Permission | None, place: PermissionTarget
) -> str:
    broker, vhost = place.broker, place.vhost
    where = broker.pk if broker else None, vhost or None, place.queue
    if needs is not None and not rights.has_role(needs, *where):
        return describe_missing_role(rights, needs, broker, vhost, place.queue)
    if permission is not None and not rights.has_permission(permission, *where):
        return describe_missing_permission(rights, permission, broker, vhost, place.queue)
    return ""


def _create_entry(
    actor: Actor,
    action: str,
    *,
    broker: Broker | None,
    vhost: str,
    subject: str,
    intent: Mapping[str, Any] | None,
    refusal: str = "",
) -> AuditEntry:
    with transaction.atomic(durable=True):
        return AuditEntry.objects.create(
            user_id=actor.rights.user_id,
            who=_sanitize_text(actor.who, 150),
            via=actor.via.value,
            action=action[:60],
            broker=broker,
            broker_name=_sanitize_text(broker.name, 80) if broker else "",
            vhost=_sanitize_text(vhost, 255),
            subject=_sanitize_text(subject, 255),
            intent=redact_secrets(intent or {}),
            address=actor.address,
            **(_build_outcome_fields(ActionOutcome.REFUSED, refusal) if refusal else {}),
        )


def _record_outcome(entry_id: int, outcome: ActionOutcome, detail: str) -> None:
    entry = AuditEntry.objects.filter(pk=entry_id)
    entry.update(**_build_outcome_fields(outcome, detail))
    if outcome is ActionOutcome.DONE:
        # Routine detectors run early after a change.
        changed = entry.exclude(action__regex=_LEAVES_BROKER_UNCHANGED).values("broker")
        DetectorRecord.objects.filter(broker__in=changed).update(changed_ms=clock.now_ms())


_ENDS = {JobState.FAILED: ActionOutcome.FAILED, JobState.CANCELLED: ActionOutcome.CANCELLED}


def _record_job_outcome(job: Job, **_: Any) -> None:
    """Copy a finished job's outcome to its audit entry. This runs in the transaction that finishes the job."""
    if job.audit_id is not None:
        outcome = _ENDS.get(JobState(job.state), ActionOutcome.DONE)
        _record_outcome(
            job.audit_id, ActionOutcome.UNKNOWN if job.progress.get("outcome_unknown") else outcome, job.detail
        )
        if job.kind == REPLAY and (declared := load_state(job.progress).declared_objects):
            _add_details(job.audit_id, declared)


def _add_details(entry_id: int, details: Mapping[str, Any]) -> None:
    # A paused job can outlive its entry's retention period.
    if entry := AuditEntry.objects.filter(pk=entry_id).first():
        entry.intent = {**entry.intent, **redact_secrets(details)}
        entry.save(update_fields=["intent"])


def _record_kept_policy(broker: Broker, policy: Policy, **_: Any) -> None:
    with audit_limit_policy("keep", broker, policy, operator=True) as done:
        done.record_change(None, policy.keys)
        done.detail = "An interrupted read may have pushed messages over their delivery limit."


limit_policy_kept.connect(_record_kept_policy, dispatch_uid="audit entry of a kept policy")
# Workers import this module at startup (see dashboard.celery). Other processes end jobs only through `act`.
job_ended.connect(_record_job_outcome, dispatch_uid="audit entry of a job")


def _build_outcome_fields(outcome: ActionOutcome, detail: str) -> dict[str, Any]:
    return {
        "outcome": outcome.value,
        "detail": _sanitize_text(detail, _MAX_DETAIL),
        "finished_at": clock.now(),
    }


def _get_audit_outcome_for_error(error: BaseException) -> tuple[ActionOutcome, str]:
    if getattr(error, "outcome_unknown", False):
        return ActionOutcome.UNKNOWN, _describe_failure(error)
    if isinstance(error, ActionRefusedError):
        return ActionOutcome.REFUSED, str(error)
    return ActionOutcome.FAILED, _describe_failure(error)


def _describe_failure(error: BaseException) -> str:
    detail = getattr(error, "detail", None)
    if isinstance(detail, str) and detail:
        return detail
    return f"Interrupted: {type(error).__name__}. Changes made before that remain."


def _sanitize_text(text: str, max_length: int) -> str:
    """Redact secrets, replace characters that the database can't store, and truncate to `max_length` characters."""
    text = _BEARER.sub(HIDDEN, _USERINFO.sub(r"\1", hide_secrets(text)))
    text = replace_nul_characters(text, VISIBLE_NUL).encode(errors="replace").decode()
    return text if len(text) <= max_length else text[: max_length - 1] + "…"


def _get_system_username() -> str:
    try:
        return getpass.getuser()
    except KeyError, OSError:  # a container user may have no name
        return "somebody"


_EVERYTHING = Rights(scopes=frozenset({Scope(Role.ADMINISTRATOR)}))

"""The one function for acts: it checks the right, writes the intent, runs the act, and writes the outcome.

Pages, API and command line share it:

    with act(by_request(request), "broker.pause", needs=Role.ADMINISTRATOR, broker=broker) as done:
        pause(broker)
        done.sentence = "Polling is paused."

An act that takes long goes on in a job: `done.goes_on_in(job)`. Its entry is closed when the job ends.
"""

from __future__ import annotations

import getpass
import logging
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any

from django.db import DatabaseError, transaction
from django.http import HttpRequest
from django.utils import timezone

from brokers.jobs.models import Job, JobState
from brokers.jobs.signals import job_ended
from brokers.rabbitmq.secrets import hide_secrets
from brokers.registry.models import Broker
from dashboard.accounts.address import client_address
from dashboard.accounts.guards import Place, RefusedError, power_refusal, refusal
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.rights import Power, Rights, Role, Scope, rights_for

_SENTENCE_MOST = 2000
_INTENT_TEXT_MOST = 1000
HIDDEN = "hidden"
_SECRET_KEY = re.compile(r"passw|secret|token|credential|authorization|sealed|private|key_pem", re.IGNORECASE)
_USERINFO = re.compile(r"(\b[a-z][a-z0-9+.-]*://)[^\s/]*@", re.IGNORECASE)
_BEARER = re.compile(r"\b(wrn_[\w-]{16,}|(?:Bearer|Basic)\s+[\w.+/=~-]{16,})", re.IGNORECASE)

logger = logging.getLogger(__name__)


class Via(StrEnum):
    """Through which door an act came."""

    PAGE = "page"
    API = "api"
    COMMAND = "command"
    START = "start"


class ActOutcome(StrEnum):
    """What became of an act. An entry with none was cut off: in doubt."""

    DONE = "done"
    REFUSED = "refused"
    FAILED = "failed"
    CANCELLED = "cancelled"
    # The broker did not respond, and Warren could not find out whether the change was made.
    UNKNOWN = "unknown"


class ActRefusedError(Exception):
    """The act cannot be done as things stand; nothing was changed. The message is a sentence for the person."""


@dataclass(frozen=True, slots=True)
class Actor:
    """Who acts, through which door, from where. `rights.user_id` is None on the command line and at start."""

    rights: Rights
    via: Via
    who: str
    address: str | None = None


@dataclass(slots=True)
class Act:
    """An act under way. Set `sentence` to say what was done; it stands in the trail beside the outcome."""

    entry_id: int
    sentence: str = field(default="")
    _job_id: int | None = field(default=None, init=False)

    def goes_on_in(self, job: Job) -> None:
        """Leave the entry open until a job ends, which gives it its outcome and sentence.

        Queue the job in the same transaction: a process that is killed between the two leaves the entry in doubt.
        """
        with transaction.atomic():
            locked = Job.objects.select_for_update().get(pk=job.pk)
            locked.audit_id = job.audit_id = self.entry_id
            locked.save(update_fields=["audit_id"])
            self._job_id = locked.pk
            if not locked.is_live:
                _close_with_job(locked)

    def note(self, **more: Any) -> None:
        """Add to the intent what is known only now: call it before anything is changed. Secrets are hidden."""
        entry = AuditEntry.objects.get(pk=self.entry_id)
        entry.intent = {**entry.intent, **redacted(more)}
        entry.save(update_fields=["intent"])

    def is_handed_over(self) -> bool:
        """Tell whether a job has the entry; False too where the transaction that queued the job was undone."""
        return self._job_id is not None and Job.objects.filter(pk=self._job_id, audit_id=self.entry_id).exists()


def by_request(request: HttpRequest, via: Via = Via.PAGE, rights: Rights | None = None) -> Actor:
    """Return the person of a request as actor. The API passes the token's rights, since its session is nobody's."""
    rights = rights_for(request) if rights is None else rights
    return Actor(rights, via, rights.username or "nobody", client_address(request))


def by_command() -> Actor:
    """Return whoever runs a management command: they hold the database and the keys, so they may do everything."""
    return Actor(_EVERYTHING, Via.COMMAND, f"{_system_user()} on the command line")


def by_start() -> Actor:
    """Return Warren itself, while it starts."""
    return Actor(_EVERYTHING, Via.START, "Warren at start")


@contextmanager
def act(
    actor: Actor,
    action: str,
    *,
    needs: Role | None,
    power: Power | None = None,
    broker: Broker | None = None,
    vhost: str = "",
    subject: str = "",
    intent: Mapping[str, Any] | None = None,
    also: Place | None = None,
) -> Iterator[Act]:
    """Run the body as one audited act.

    `action` is `area.verb` (`broker.add`, `user.grant`). `needs` is the role that it takes on the vhost, the broker, or
    (without a broker) on all brokers; with None, `power` decides, and where that is None too, anybody may (their own
    password). `subject` names what it is done to, `intent` is what is to be done, JSON; secrets in it are hidden, but
    don't put any there.

    `also` is a second place on which the same right is needed: where messages are sent to, say. An intent that names
    such a place in words (`to`) has `to_broker_id` and `to_vhost` too, so that only who sees the place reads it.

    The entry with its intent is committed before the body starts, so an act that is killed half-way leaves an
    entry without outcome. Then the body ends: normally (done); by `ActRefusedError` (refused, with its sentence); by
    any other exception (failed; its text is kept where the exception has an attribute `sentence`, else only its
    type, since a text of unknown origin may hold a secret). Exceptions go on to the caller. Where the act goes on in a
    job, the job's end is the outcome.

    Raises RefusedError (403), after writing an entry of it, where the right is missing; check first with
    `guards.broker_or_404` that the person sees the broker at all. Raises RuntimeError inside a transaction:
    nothing would be committed before the act.
    """
    sentence = _refusal(actor.rights, needs, power, broker, vhost)
    if not sentence and also is not None:
        sentence = _refusal(actor.rights, needs, power, also.broker, also.vhost)
    may = not sentence
    with transaction.atomic(durable=True):
        entry = AuditEntry.objects.create(
            user_id=actor.rights.user_id,
            who=_clean(actor.who, 150),
            via=actor.via.value,
            action=action[:60],
            broker=broker,
            broker_name=_clean(broker.name, 80) if broker else "",
            vhost=_clean(vhost, 255),
            subject=_clean(subject, 255),
            intent=redacted(intent or {}),
            address=actor.address,
            **({} if may else _ended(ActOutcome.REFUSED, sentence)),
        )
    if not may:
        raise RefusedError(sentence)
    running = Act(entry.pk)
    try:
        yield running
    except BaseException as error:
        if not running.is_handed_over():
            try:
                _close(entry.pk, *_outcome_of(error))
            except DatabaseError:
                # On a full disk, the action's own error says more than this one.
                logger.exception("Audit entry %s has no outcome", entry.pk)
        raise
    if not running.is_handed_over():
        _close(entry.pk, ActOutcome.DONE, running.sentence)


def redacted(value: Any) -> Any:
    """Return JSON in which what looks like a secret, by its key or by its form, is the word `hidden`.

    Hidden are values under keys such as `password` or `token`, user names and passwords within URLs, bearer tokens.
    """
    if isinstance(value, Mapping):
        return {
            _clean(str(key), 100): HIDDEN if _SECRET_KEY.search(str(key)) and item else redacted(item)
            for key, item in value.items()
        }
    if isinstance(value, (list, tuple, set, frozenset)):
        return [redacted(item) for item in value]
    if value is None or isinstance(value, (bool, int, float)):
        return value
    return _clean(str(value), _INTENT_TEXT_MOST)


def _refusal(rights: Rights, needs: Role | None, power: Power | None, broker: Broker | None, vhost: str) -> str:
    where = broker.pk if broker else None, vhost or None
    if needs is not None and not rights.may(needs, *where):
        return refusal(rights, needs, broker, vhost)
    if power is not None and not rights.can(power, *where):
        return power_refusal(rights, power, broker, vhost)
    return ""


def _close(entry_id: int, outcome: ActOutcome, sentence: str) -> None:
    AuditEntry.objects.filter(pk=entry_id).update(**_ended(outcome, sentence))


_ENDS = {JobState.FAILED: ActOutcome.FAILED, JobState.CANCELLED: ActOutcome.CANCELLED}


def _close_with_job(job: Job, **_: Any) -> None:
    """Give the entry of a job that ended its outcome, in the same transaction."""
    if job.audit_id is not None:
        outcome = _ENDS.get(JobState(job.state), ActOutcome.DONE)
        _close(job.audit_id, ActOutcome.UNKNOWN if job.progress.get("outcome_unknown") else outcome, job.sentence)


# Workers import this module at their start (dashboard.celery); whoever ends a job elsewhere does it by `act`.
job_ended.connect(_close_with_job, dispatch_uid="audit entry of a job")


def _ended(outcome: ActOutcome, sentence: str) -> dict[str, Any]:
    return {
        "outcome": outcome.value,
        "sentence": _clean(sentence, _SENTENCE_MOST),
        "finished_at": timezone.now(),
    }


def _outcome_of(error: BaseException) -> tuple[ActOutcome, str]:
    if getattr(error, "outcome_unknown", False):
        return ActOutcome.UNKNOWN, _failure(error)
    if isinstance(error, ActRefusedError):
        return ActOutcome.REFUSED, str(error)
    return ActOutcome.FAILED, _failure(error)


def _failure(error: BaseException) -> str:
    sentence = getattr(error, "sentence", None)
    if isinstance(sentence, str) and sentence:
        return sentence
    return f"Interrupted: {type(error).__name__}. Changes made before that remain."


def _clean(text: str, most: int) -> str:
    """Hide secrets by form, and what a database can't store (NUL, lone surrogates); cut to `most` characters."""
    text = _BEARER.sub(HIDDEN, _USERINFO.sub(r"\1", hide_secrets(text)))
    text = text.replace("\x00", "\N{SYMBOL FOR NULL}").encode(errors="replace").decode()
    return text if len(text) <= most else text[: most - 1] + "…"


def _system_user() -> str:
    try:
        return getpass.getuser()
    except (KeyError, OSError):  # a container's user without a name
        return "somebody"


_EVERYTHING = Rights(scopes=frozenset({Scope(Role.ADMINISTRATOR)}))

"""Replaying dead letters: try out, start, pause, resume, cancel. Pages, API and command line share these functions."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Literal

import msgspec
from django.db import transaction

from brokers.jobs import services as jobs
from brokers.jobs.models import LIVE, Job, JobState
from brokers.messages.errors import ReplayError
from brokers.messages.groups import titles
from brokers.messages.inbox import letters_of
from brokers.messages.look import LookRefusedError
from brokers.messages.queue_lock import QueueBusyError
from brokers.messages.replay.doubt_decisions import decide
from brokers.messages.replay.dry_run import EXAMINED_AT_MOST, SEARCHED_AT_MOST, DryRun, dry_run, examine
from brokers.messages.replay.inbox_source import doubt_of, letter_of
from brokers.messages.replay.replay_job import source_of, start, target_words
from brokers.messages.replay.spec import spec_of
from brokers.registry.models import Broker
from dashboard.accounts.audit import Act, Actor, ActRefusedError, act
from dashboard.accounts.guards import Place, require_power
from dashboard.accounts.rights import Power
from dashboard.acting import failures
from dashboard.acting.replay_confirmation import confirm_replay, could_overflow, preview_arrived
from dashboard.acting.replay_request import MOST_A_SECOND, RATE_SENTENCE, ReplayRequest, check_names
from dashboard.confirmations.contract import UNCHECKED, Consent, authorize
from dashboard.confirmations.preview import Preview
from dashboard.queries.replays.dry_run import DryRunSummary

Verb = Literal["pause", "resume", "cancel"]
VERBS: tuple[Verb, ...] = ("pause", "resume", "cancel")

# A replay that runs asks twice a second whether it is to stop, and then waits for confirms.
_STOPPING_S = 3.0


def try_out(actor: Actor, broker: Broker, request: ReplayRequest) -> DryRun:
    """Say what a replay would do, and send nothing. Takes the same rights, and raises the same errors, as `replay`."""
    request = _checked(actor, broker, request)
    with (
        # Outside of the act: the trail keeps the broker's own sentence, for those who see the whole broker.
        failures.as_refusal(actor.rights, request.to_broker or broker),
        _act_on_queue(actor, "letters.dry_run", broker, request, _to(broker, request)) as done,
    ):
        report = _dry_run(actor, broker, request, check_names(actor.rights, broker, request))
        done.sentence = (
            f"Read {report.examined:,} message{'' if report.examined == 1 else 's'}. Nothing was sent."
            if report.examined
            else report.why
        )
    return report


def _dry_run(actor: Actor, broker: Broker, request: ReplayRequest, ready: int | None) -> DryRun:
    try:
        if request.inbox:
            report = _try_inbox(broker, request)
        else:
            report = dry_run(broker, request.spec, request.to_broker, actor.who)
    except (LookRefusedError, QueueBusyError, ReplayError) as error:
        raise ActRefusedError(f"{error.sentence} {error.remedy}".strip()) from error
    # The management API counts messages with a delay.
    return report if ready is None else replace(report, total=max(ready, report.examined))


def _try_inbox(broker: Broker, request: ReplayRequest) -> DryRun:
    rows = letters_of(broker, request.vhost, request.queue)
    most = EXAMINED_AT_MOST if request.select.all else SEARCHED_AT_MOST
    letters = ((letter_of(row), doubt_of(row.note)) for row in rows[:most].iterator())
    return examine(letters, request.spec, broker, (request.to_broker or broker, request.target_vhost), rows.count())


def replay(
    actor: Actor,
    broker: Broker,
    request: ReplayRequest,
    forecast: DryRunSummary | None = None,
    consent: Consent = UNCHECKED,
) -> Job:
    """Start a replay as a job; its entry in the audit log is closed when it ends.

    Requires the replay permission on the source and target vhosts. Raises RefusedError, ActRefusedError
    with a sentence (NotThereError where a name is wrong), and BusyError where the queue is being replayed already.
    `forecast` is kept with it: what a dry run said before. The job stops at the count that `consent` covers; a deletion
    always needs one, and raises ConfirmationRequiredError otherwise.
    """
    request = _checked(actor, broker, request)
    intent = {
        **_to(broker, request),
        "first": request.first,
        "rate": request.rate,
        "canary": request.canary or None,
        "chosen": not request.select.all,
        "also_replayed_often": request.often or None,
    }
    with (
        failures.as_refusal(actor.rights, request.to_broker or broker),
        _act_on_queue(actor, "letters.replay", broker, request, intent) as done,
    ):
        ready = check_names(actor.rights, broker, request)
        confirmed = confirm_replay(actor, broker, request, consent)
        request = confirmed.request
        done.note(first=request.first)
        if not confirmed.may_overflow:
            _refuse_overflow(actor, broker, request, ready)
        with transaction.atomic():
            job = start(broker, request.spec, actor.who, request.to_broker)
            if forecast is not None:
                named = [title for title in map(titles.title_of, request.select.groups) if title]
                job.progress = {"dry_run": msgspec.to_builtins(forecast), "groups": named}
                job.save(update_fields=["progress"])
            done.goes_on_in(job)
    return job


def _refuse_overflow(actor: Actor, broker: Broker, request: ReplayRequest, ready: int | None) -> None:
    """Raise ActRefusedError if a target queue would drop messages to make room. Raises BrokerError."""
    if Job.objects.filter(source=source_of(broker.pk, request.vhost, request.queue), state__in=LIVE).exists():
        return  # `start` refuses, and names that job
    if could_overflow(broker, request, ready) and (warnings := _dry_run(actor, broker, request, ready).full):
        raise ActRefusedError(
            f"{' '.join(warnings)} Nothing was sent. To replay anyway, start with a dry run and confirm it."
        )


def preview_settle(actor: Actor, job: Job, lines: Sequence[tuple[int, int]] | None) -> Preview:
    """Count what `settle` would delete without `again`. Raises RefusedError and ActRefusedError."""
    if job.broker is None or job.is_live:
        raise ActRefusedError(
            "Messages in doubt can be resolved only after the replay has ended, and only while its broker is still "
            "in Warren."
        )
    require_power(actor.rights, Power.REPLAY, job.broker, str(job.params["vhost"]))
    return preview_arrived(job, job.broker, lines)


def settle(
    actor: Actor, job: Job, lines: Sequence[tuple[int, int]] | None, *, again: bool, consent: Consent = UNCHECKED
) -> Job:
    """Decide on messages of a replay that are in doubt; None: on all of them. Returns the job that does it.

    `again`: they are sent once more. Else they count as arrived, and are deleted from their queue. Raises RefusedError,
    ActRefusedError, and BusyError where the queue is being replayed.
    """
    action = "letters.send_again" if again else "letters.count_as_arrived"
    intent = {"letters": "all in doubt" if lines is None else len(lines)}
    with _act_on_job(actor, action, job, intent, sends=again) as done:
        if not again:
            done.note(**authorize(actor, preview_settle(actor, job, lines), consent).for_audit())
        try:
            with transaction.atomic():
                settling_job = decide(job, lines, actor.who, again=again)
                done.goes_on_in(settling_job)
        except ReplayError as error:
            raise ActRefusedError(error.sentence) from error
    return settling_job


def set_rate(actor: Actor, job: Job, rate: float | None) -> None:
    """Let a replay that doesn't run now send so many messages a second from its next start on; None: no limit.

    Raises RefusedError and ActRefusedError.
    """
    if rate is not None and not 0 < rate <= MOST_A_SECOND:
        raise ActRefusedError(RATE_SENTENCE)
    with _act_on_job(actor, "letters.set_replay_rate", job, {"rate": rate}, sends=True), transaction.atomic():
        locked = Job.objects.select_for_update().get(pk=job.pk)
        if locked.state == JobState.RUNNING:
            raise ActRefusedError("The replay is running. Pause it to change its rate.")
        if not locked.is_live:
            raise ActRefusedError("The replay has ended.")
        locked.params = {**locked.params, "rate": rate}
        locked.save(update_fields=["params"])


def _checked(actor: Actor, broker: Broker, request: ReplayRequest) -> ReplayRequest:
    """Return what is asked for as one of this broker. Raises ActRefusedError, and RefusedError for the target."""
    request = request.of(broker)
    problem = request.problem()
    if problem:
        raise ActRefusedError(problem)
    if request.away == "nowhere":
        require_power(actor.rights, Power.PURGE, broker, request.vhost)
    if request.to_broker is not None or request.to_vhost is not None:
        require_power(actor.rights, Power.REPLAY, request.to_broker or broker, request.target_vhost)
    return request


def steer(actor: Actor, job: Job, verb: Verb) -> Job:
    """Pause, resume or cancel a replay. Raises RefusedError, and EndedError where it has ended.

    Resuming sends messages, so it takes the power to replay at their target too. A replay that runs stops after its
    present step. That is waited for shortly, so that most callers see where it stands.
    """
    with _act_on_job(actor, f"letters.{verb}_replay", job, sends=verb == "resume") as done:
        steered = {"pause": jobs.pause, "resume": jobs.resume, "cancel": jobs.cancel}[verb](job.pk)
        end = time.monotonic() + _STOPPING_S
        while steered.asked and steered.is_live and time.monotonic() < end:
            time.sleep(0.1)
            steered.refresh_from_db()
        stops = " It will stop after the messages in flight." if steered.asked else ""
        done.sentence = f"The replay is {steered.state}.{stops}"
    return steered


def _act_on_queue(
    actor: Actor, action: str, broker: Broker, request: ReplayRequest, intent: Mapping[str, object]
) -> AbstractContextManager[Act]:
    vhost, queue = request.vhost, request.queue
    return act(actor, action, needs=None, power=Power.REPLAY, broker=broker, vhost=vhost, subject=queue, intent=intent)


def _act_on_job(
    actor: Actor, action: str, job: Job, intent: Mapping[str, object] | None = None, *, sends: bool
) -> AbstractContextManager[Act]:
    """Return an audited act on a replay. One that `sends` messages takes the power to replay at their target too."""
    return act(
        actor,
        action,
        needs=None,
        power=Power.REPLAY,
        broker=job.broker,
        vhost=str(job.params.get("vhost", "")),
        subject=f"replay {job.pk}",
        intent=intent,
        also=_target(job) if sends else None,
    )


def _target(job: Job) -> Place:
    """Return where a replay sends messages; of a broker that was removed only administrators of all know."""
    target = spec_of(job.params).target
    broker = job.broker if target.broker_id is None else Broker.objects.filter(pk=target.broker_id).first()
    vhost = str(job.params["vhost"]) if target.vhost is None else target.vhost
    return Place(broker, vhost if broker else "")


def _to(broker: Broker, request: ReplayRequest) -> dict[str, object]:
    """Return where messages are to go, as the audit log has it."""
    return {
        "to": target_words(request.target, request.to_broker),
        "to_broker_id": (request.to_broker or broker).pk,
        "to_vhost": request.target_vhost,
    }

"""`warren replay`: replays a queue's messages, waits for the result, and prints the counts as JSON."""

from __future__ import annotations

import json
from typing import Any

import msgspec
from django.conf import settings
from django.core.management.base import CommandError

from brokers import clock
from brokers.jobs import services as jobs
from brokers.jobs.models import Job, JobState
from brokers.messages.replay.spec import parse_replay_spec
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, get_command_line_actor
from dashboard.actions.replay_confirmation import preview_replay
from dashboard.actions.replay_request import ReplayRequest
from dashboard.actions.replays import simulate_replay, start_audited_replay
from dashboard.cli.reports import (
    REPLAY_COUNTS,
    describe_dry_run,
    describe_failed_replay,
    has_dry_run_failed,
    has_wait_failed,
    is_outcome_pending,
)
from dashboard.confirmations.contract import Consent, issue_confirmation_token
from dashboard.data_folder import COMMAND
from dashboard.management.base import SharedCommand
from dashboard.management.table_commands import convert_db_errors_to_command_errors, get_broker_by_name
from dashboard.queries.messages.replay_outcome import ReplayResult, get_replay_result
from dashboard.supervisor.start_checks import get_url_of_running_instance

# How long a replay can stay queued before we assume that no worker is running. Workers check twice a second.
NO_WORKER_AFTER_S = 7.0
_LOOK_S = 0.2
_INTERRUPTED = 130


class Command(SharedCommand):
    """Writes counts to stdout, and progress and errors to stderr."""

    help = (
        "Replay the messages currently in a queue to their original exchange and routing key, to the queue they were "
        "dead-lettered from, or to a queue or exchange that you choose. Waits for the replay to finish and prints "
        "the counts and the outcome as one JSON object. The exit status is 0 if every message was delivered."
    )

    @convert_db_errors_to_command_errors()
    def handle(self, *_args: Any, **options: Any) -> None:
        broker = get_broker_by_name(options["broker"])
        request = ReplayRequest(
            vhost=options["vhost"],
            queue=options["queue"],
            to_queue=options["to_queue"],
            to_exchange=options["to_exchange"],
            to_own_queue=options["to_own_queue"],
            key=options["key"],
            to_vhost=options["to_vhost"],
            to_broker=get_broker_by_name(options["to_broker"]) if options["to_broker"] is not None else None,
            first=options["first"],
            rate=options["rate"],
            often=options["often"],
            pause_on_failures=options["pause_on_failures"],
            max_backlog=options["max_backlog"],
        )
        if options["dry_run"]:
            self._dry_run(broker, request)
            return
        try:
            job = start_audited_replay(
                get_command_line_actor(), broker, request, consent=Consent(options["confirmation"], unchecked=True)
            )
        except (ActionRefusedError, jobs.BusyError) as error:
            raise CommandError(str(error)) from error
        try:
            self.write_note_to_stderr(f"Replay {job.pk} on {broker.name}: {job.title}.")
            self._wait_for_job(job)
            result = _wait_for_outcome(job, options["wait"])
        except KeyboardInterrupt:
            self.write_note_to_stderr(f"\nReplay {job.pk} is still running. To cancel it, use {_build_replay_url(job)}")
            raise SystemExit(_INTERRUPTED) from None
        self._print_result(job, result, options["wait"])

    def _dry_run(self, broker: Broker, request: ReplayRequest) -> None:
        """Print the result of a dry run. Exit with 1 if any message can't be sent or would overflow a queue."""
        try:
            report = simulate_replay(get_command_line_actor(), broker, request)
        except ActionRefusedError as error:
            raise CommandError(str(error)) from error
        preview = preview_replay(broker, request, report)
        token = issue_confirmation_token(get_command_line_actor(), preview)
        fields = {**msgspec.to_builtins(report), "redelivery_warning": preview.warning}
        self.stdout.write(msgspec.json.encode({**fields, "confirmation": token}).decode())
        for line in describe_dry_run(fields):
            self.write_note_to_stderr(line)
        if has_dry_run_failed(fields):
            raise SystemExit(1)

    def _wait_for_job(self, job: Job) -> None:
        """Wait for the job to finish. If it stops making progress, print the reason."""
        last_sentence, began = "", clock.monotonic()
        # A paused job has a status message only if it paused itself.
        while job.is_live and not (job.state == JobState.PAUSED and job.sentence):
            clock.sleep(_LOOK_S)
            job.refresh_from_db()
            if not job.started_ms and clock.monotonic() - began > NO_WORKER_AFTER_S and _is_worker_offline(job):
                self._cancel_unclaimed_job(job)
            sentence = _explain_why_job_is_waiting(job)
            if sentence and sentence != last_sentence:
                self.write_note_to_stderr(sentence)
            last_sentence = sentence

    def _cancel_unclaimed_job(self, job: Job) -> None:
        if jobs.cancel_job(job.pk).is_live:
            # A worker has just claimed the job, and will finish canceling it.
            return
        raise CommandError(
            f"No worker is running jobs, so replay {job.pk} was canceled. No messages were affected. Start Warren "
            f"with `{COMMAND} up`, then try again."
        )

    def _print_result(self, job: Job, result: ReplayResult, wait: int | None) -> None:
        counts = {name: job.counts.get(name, None if name == "left" else 0) for name in REPLAY_COUNTS}
        self.write_note_to_stderr(result.summary)
        self.stdout.write(json.dumps(counts | {"outcome": result.outcome}))
        lines = describe_failed_replay(job.pk, job.state, job.sentence, counts, _build_replay_url(job))
        for line in lines:
            self.write_note_to_stderr(line)
        if lines or has_wait_failed(result.outcome, wait):
            raise SystemExit(1)


def _wait_for_outcome(job: Job, wait: int | None) -> ReplayResult:
    spec, ended_at = parse_replay_spec(job.params), clock.monotonic()
    while is_outcome_pending(
        (result := get_replay_result(job, spec)).outcome,
        clock.monotonic() - ended_at,
        wait,
        is_watching=job.follow_up_ms is not None,
    ):
        clock.sleep(_LOOK_S)
        job.refresh_from_db()
    return result


def _is_worker_offline(job: Job) -> bool:
    seen_ms = jobs.get_worker_last_seen()
    return seen_ms is None or seen_ms < job.created_ms


def _explain_why_job_is_waiting(job: Job) -> str:
    """Return why a replay is not making progress, or "" if it is."""
    if job.state == JobState.PAUSED:
        return f"The replay is paused. To resume it, use {_build_replay_url(job)}"
    if job.state == JobState.RUNNING and job.claimed_until_ms < clock.now_ms():
        return "The worker has stopped. The replay will continue when another worker picks it up."
    waits_for = job.progress.get("waits_for", "")
    return f"Waiting: {waits_for}" if waits_for else ""


def _build_replay_url(job: Job) -> str:
    """Return the URL of a replay's page.

    If Warren isn't running on this machine, the host is unknown and only the path is returned.
    """
    return f"{get_url_of_running_instance(settings.WARREN_DATA_DIR)}/replays/{job.pk}"

"""`warren replay`: replays a queue's messages, waits for the result, and prints the counts as JSON."""

from argparse import Namespace
from collections.abc import Iterator

from django.conf import settings
from django.core.management.base import CommandError

from brokers.core import clock
from brokers.jobs import services as jobs
from brokers.jobs.models import Job, JobState
from brokers.messages.ledger.spec import parse_replay_spec
from brokers.messages.ledger.state import load_state
from brokers.messages.sending.watch.replay_outcome import get_replay_result
from brokers.messages.sending.watch.result_warnings import build_script_counts
from dashboard.accounts.audit import get_command_line_actor
from dashboard.common.confirmations.contract import Consent
from dashboard.core.config.data_folder import COMMAND
from dashboard.install.supervisor.start_checks import get_url_of_running_instance
from dashboard.integrations.cli.output import Json, print_to_stderr
from dashboard.integrations.cli.replay import REPLAY_COUNTS, StartedReplay, run_replay
from dashboard.management.table_commands import LocalFlowCommand, get_broker_by_name
from dashboard.messages.actions.replay_authorization import authorize_replay
from dashboard.messages.actions.replay_request import JobRequest
from dashboard.messages.actions.replays import start_audited_replay
from dashboard.messages.api.new_replay import describe_dry_run, parse_replay_fields
from dashboard.messages.queries.collected import describe_omitted_by_replay

# How long a replay can stay queued before we assume that no worker is running. Workers check twice a second.
NO_WORKER_AFTER_S = 7.0
_LOOK_S = 0.2
_FOR_PAGES = frozenset({"risks", "retry_questions"})


class Command(LocalFlowCommand):
    def run_flow(self, options: Namespace) -> int:
        return run_replay(self, options)

    def dry_run(self, options: Namespace, fields: Json) -> Json:
        answer = describe_dry_run(get_command_line_actor(), _parse_request(options, fields))
        return {name: value for name, value in answer.items() if name not in _FOR_PAGES}

    def start_replay(self, options: Namespace, fields: Json) -> StartedReplay:
        request = _parse_request(options, fields)
        access = authorize_replay(get_command_line_actor(), request, "start")
        try:
            job = start_audited_replay(access, request, Consent(options.confirmation))
        except jobs.BusyError as error:
            raise CommandError(f"{error} See {_build_replay_url(error.job)}") from error
        note = describe_omitted_by_replay(request.broker.pk, request.spec)
        return StartedReplay(job.pk, _build_replay_url(job), job.title, note, request.spec.from_archive)

    def follow_replay(self, replay_id: int) -> Iterator[Json]:
        job = Job.objects.get(pk=replay_id)
        self._wait_for_job(job)
        spec = parse_replay_spec(job.params)
        while True:
            result = get_replay_result(job, spec)
            counts = build_script_counts(job.counts)
            yield {
                "state": job.state,
                "sentence": job.detail,
                "counts": {name: counts.get(name, None if name == "left" else 0) for name in REPLAY_COUNTS},
                "outcome": result.outcome,
                "outcome_summary": result.summary,
                "watching": job.follow_up_ms is not None,
            }
            clock.sleep(_LOOK_S)
            job.refresh_from_db()

    def _wait_for_job(self, job: Job) -> None:
        """Wait for the job to finish. If it stops making progress, print the reason."""
        last_detail, began = "", clock.monotonic()
        # A paused job has a status message only if it paused itself.
        while job.is_live and not (job.state == JobState.PAUSED and job.detail):
            clock.sleep(_LOOK_S)
            job.refresh_from_db()
            if not job.started_ms and clock.monotonic() - began > NO_WORKER_AFTER_S and _is_worker_offline(job):
                self._cancel_unclaimed_job(job)
            detail = _explain_why_job_is_waiting(job)
            if detail and detail != last_detail:
                print_to_stderr(detail)
            last_detail = detail

    def _cancel_unclaimed_job(self, job: Job) -> None:
        if jobs.cancel_job(job.pk).is_live:
            # A worker has just claimed the job, and will finish canceling it.
            return
        raise CommandError(
            f"No worker is running jobs, so replay {job.pk} was canceled. No messages were affected. Start Warren "
            f"with `{COMMAND} up`, then try again."
        )


def _parse_request(options: Namespace, fields: Json) -> JobRequest:
    broker_id = get_broker_by_name(options.broker).pk
    to_broker_id = None if options.to_broker is None else get_broker_by_name(options.to_broker).pk
    rights = get_command_line_actor().rights
    return parse_replay_fields(rights, broker_id=broker_id, to_broker_id=to_broker_id, **fields)


def _is_worker_offline(job: Job) -> bool:
    seen_ms = jobs.get_worker_last_seen()
    return seen_ms is None or seen_ms < job.created_ms


def _explain_why_job_is_waiting(job: Job) -> str:
    """Return why a replay is not making progress, or "" if it is."""
    if job.state == JobState.PAUSED:
        return f"The replay is paused. To resume it, use {_build_replay_url(job)}"
    if job.state == JobState.RUNNING and job.claimed_until_ms < clock.now_ms():
        return "The worker has stopped. The replay will continue when another worker picks it up."
    waits_for = load_state(job.progress).stall_reason
    return f"Waiting: {waits_for}" if waits_for else ""


def _build_replay_url(job: Job) -> str:
    """Return the URL of a replay's page.

    If Warren isn't running on this machine, the host is unknown and only the path is returned.
    """
    return f"{get_url_of_running_instance(settings.WARREN_DATA_DIR)}/replays/{job.pk}"

"""Tests that an action continued by a job has one audit log entry from start to outcome."""

from collections.abc import Callable
from contextlib import nullcontext
from datetime import timedelta

import pytest
from django.db import transaction
from django.test import Client
from django.utils import timezone

from brokers.jobs import services
from brokers.jobs.models import Job, JobState
from brokers.jobs.running_job import RunningJob
from brokers.jobs.worker import Worker
from dashboard.accounts.audit import ActionRefusedError, AuditedAction, act, get_command_line_actor
from dashboard.accounts.models import AuditEntry, Role
from dashboard.audit_log.queries import search as audit_queries
from dashboard.audit_log.queries.search import Filter
from tests.brokers.jobs.conftest import RunFunction
from tests.support.builders import make_user
from tests.support.waiting import scale_timeout
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.django_db(transaction=True)
ADMINISTRATOR = get_command_line_actor().rights


def start(done: AuditedAction) -> Job:
    """Queue a job that continues an audited action."""
    with transaction.atomic():
        job = services.create_job("test", title="Replay")
        done.hand_over_to_background_job(job)
    return job


def replay(error: Exception | None = None, *, undone: bool = False) -> Job:
    """Start an audited replay, then raise `error` if given. With `undone`, the error rolls back the job."""
    with (
        act(get_command_line_actor(), "replay.start", needs=Role.OPERATOR, intent={"first": 3}) as done,
        transaction.atomic() if undone else nullcontext(),
    ):
        job = start(done)
        if error is not None:
            raise error
    return job


def list_entry_states(outcome: str = "") -> list[str]:
    """Return the states of the entries that the page lists under a filter."""
    entries = audit_queries.annotate_with_job_undo_and_replay(
        audit_queries.filter_entries(ADMINISTRATOR, Filter(outcome=outcome))
    )
    return [audit_queries.get_entry_state(entry) for entry in audit_queries.paginate_entries(entries).entries]


def backdate_entries() -> None:
    AuditEntry.objects.update(at=timezone.now() - timedelta(hours=1))


def test_entry_is_in_progress_until_the_job_ends(
    runs: Callable[[RunFunction], None], worker: Worker, client: Client
) -> None:
    def run(running: RunningJob) -> None:
        running.detail = "3 messages were sent."

    runs(run)
    job = replay()
    backdate_entries()
    services.pause_job(job.pk)
    assert list_entry_states() == list_entry_states("running") == ["running"]
    assert list_entry_states("doubt") == list_entry_states("done") == []
    client.force_login(make_user("anna", Role.ADMINISTRATOR))
    assert "In progress" in read_html(client.get("/settings/audit?outcome=running"))

    services.resume_job(job.pk)
    worker.start_waiting_jobs()
    assert worker.join(scale_timeout(20))
    entry = AuditEntry.objects.get()
    assert (entry.outcome, entry.detail, entry.intent) == ("done", "3 messages were sent.", {"first": 3})
    assert entry.finished_at is not None
    assert list_entry_states("running") == list_entry_states("doubt") == []
    assert list_entry_states("done") == ["done"]


def test_audit_log_shows_why_a_job_failed(runs: Callable[[RunFunction], None], worker: Worker) -> None:
    def run(running: RunningJob) -> None:
        raise ValueError

    runs(run)
    replay()
    worker.start_waiting_jobs()
    assert worker.join(scale_timeout(20))
    entry = AuditEntry.objects.get()
    assert (entry.outcome, entry.detail) == ("failed", Job.objects.get().detail)


def test_audit_entry_is_completed_if_the_job_already_ended() -> None:
    with act(get_command_line_actor(), "replay.start", needs=Role.OPERATOR) as done:
        job = services.create_job("test", title="Replay")
        services.cancel_job(job.pk)
        done.hand_over_to_background_job(job)
    assert AuditEntry.objects.get().detail == "The job was canceled."


def test_started_job_stays_logged_as_running_if_its_page_fails() -> None:
    with pytest.raises(ValueError, match="page"):
        replay(ValueError("the page can't be drawn"))
    assert list_entry_states() == ["running"]


def test_entry_is_closed_if_job_creation_rolls_back() -> None:
    with pytest.raises(ActionRefusedError):
        replay(ActionRefusedError("The queue is empty."), undone=True)
    assert not Job.objects.exists()
    entry = AuditEntry.objects.get()
    assert (entry.outcome, entry.detail) == ("refused", "The queue is empty.")


def test_interrupted_action_has_an_unknown_outcome() -> None:
    Job.objects.create(kind="test", title="Replay", created_ms=0, state=JobState.DONE, audit_id=1)
    AuditEntry.objects.create(pk=1, who="anna", via="page", action="replay.start")
    backdate_entries()
    assert list_entry_states() == list_entry_states("doubt") == ["doubt"]

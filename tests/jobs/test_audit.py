"""An act that goes on in a job has one entry in the audit trail, from its intent to its outcome."""

from __future__ import annotations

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
from dashboard.accounts import trail
from dashboard.accounts.audit import Act, ActRefusedError, act, by_command
from dashboard.accounts.models import AuditEntry, Role
from dashboard.accounts.trail import Filter
from tests.jobs.conftest import RunFunction
from tests.support.builders import make_user

pytestmark = pytest.mark.django_db(transaction=True)
ADMINISTRATOR = by_command().rights


def start(done: Act) -> Job:
    """Queue a job in which an act goes on."""
    with transaction.atomic():
        job = services.create("test", title="Replay")
        done.goes_on_in(job)
    return job


def replay(error: Exception | None = None, *, undone: bool = False) -> Job:
    """Start a replay as people do; an error may follow, which may undo the start."""
    with (
        act(by_command(), "replay.start", needs=Role.OPERATOR, intent={"first": 3}) as done,
        transaction.atomic() if undone else nullcontext(),
    ):
        job = start(done)
        if error is not None:
            raise error
    return job


def shown(outcome: str = "") -> list[str]:
    """Return the states of the entries that the page lists under a filter."""
    return [trail.state_of(entry) for entry in trail.page(ADMINISTRATOR, Filter(outcome=outcome)).entries]


def an_hour_passes() -> None:
    AuditEntry.objects.update(at=timezone.now() - timedelta(hours=1))


def test_its_entry_is_under_way_until_the_job_ends(
    runs: Callable[[RunFunction], None], worker: Worker, client: Client
) -> None:
    def run(running: RunningJob) -> None:
        running.sentence = "3 letters were sent."

    runs(run)
    job = replay()
    an_hour_passes()
    services.pause(job.pk)
    assert shown() == shown("running") == ["running"]
    assert shown("doubt") == shown("done") == []
    client.force_login(make_user("anna", Role.ADMINISTRATOR))
    assert "In progress" in client.get("/settings/audit?outcome=running").content.decode()

    services.resume(job.pk)
    worker.look()
    assert worker.join(20)
    entry = AuditEntry.objects.get()
    assert (entry.outcome, entry.sentence, entry.intent) == ("done", "3 letters were sent.", {"first": 3})
    assert entry.finished_at is not None
    assert shown("running") == shown("doubt") == []
    assert shown("done") == ["done"]


def test_its_entry_says_why_the_job_failed(runs: Callable[[RunFunction], None], worker: Worker) -> None:
    def run(running: RunningJob) -> None:
        raise ValueError

    runs(run)
    replay()
    worker.look()
    assert worker.join(20)
    entry = AuditEntry.objects.get()
    assert (entry.outcome, entry.sentence) == ("failed", Job.objects.get().sentence)


def test_its_entry_is_closed_where_the_job_ended_before_it_was_handed_over() -> None:
    with act(by_command(), "replay.start", needs=Role.OPERATOR) as done:
        job = services.create("test", title="Replay")
        services.cancel(job.pk)
        done.goes_on_in(job)
    assert AuditEntry.objects.get().sentence == "The job was canceled."


def test_its_entry_stays_with_the_job_where_the_request_breaks_off() -> None:
    with pytest.raises(ValueError, match="page"):
        replay(ValueError("the page can't be drawn"))
    assert shown() == ["running"]


def test_its_entry_is_closed_at_once_where_no_job_came_of_it() -> None:
    with pytest.raises(ActRefusedError):
        replay(ActRefusedError("The queue is empty."), undone=True)
    assert not Job.objects.exists()
    entry = AuditEntry.objects.get()
    assert (entry.outcome, entry.sentence) == ("refused", "The queue is empty.")


def test_an_act_without_a_job_is_in_doubt_where_it_was_cut_off() -> None:
    Job.objects.create(kind="test", title="Replay", created_ms=0, state=JobState.DONE, audit_id=1)
    AuditEntry.objects.create(pk=1, who="anna", via="page", action="replay.start")
    an_hour_passes()
    assert shown() == shown("doubt") == ["doubt"]

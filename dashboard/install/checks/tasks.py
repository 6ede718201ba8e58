"""Celery tasks that `warren doctor` uses to check that a process is running with the right settings."""

from celery import shared_task

from brokers.jobs import kinds
from brokers.jobs.models import Job, JobState
from dashboard.install.checks.shared_settings import compute_setting_digests

# Beat finds this job queued, and a jobs process runs it.
KIND = "doctor"

kinds.register_job_kind(
    KIND, lambda running: running.save_progress(progress=compute_setting_digests()), longest_step_s=10
)


@shared_task(name="dashboard.install.tasks.answer", ignore_result=True)
def answer(job_id: int) -> None:
    """Store hashes of this worker's settings in the job, for `warren doctor` to compare."""
    Job.objects.filter(pk=job_id, kind=KIND, state=JobState.PAUSED).update(progress=compute_setting_digests())

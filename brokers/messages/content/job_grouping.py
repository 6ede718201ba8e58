"""Gives a job the reader by which it selects messages."""

from brokers.jobs.models import Job
from brokers.messages.content.reading import ContentReader, load_queue_reader


def load_job_reader(job: Job, vhost: str, queue: str) -> ContentReader:
    return load_queue_reader(job.broker_id or 0, vhost, queue)

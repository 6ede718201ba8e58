"""Keeps a job's selection the same if its messages are regrouped before it ends."""

from dataclasses import replace

from brokers.jobs.models import Job
from brokers.messages.content.models import JobGrouping
from brokers.messages.content.reading import ContentReader, load_queue_reader
from brokers.rabbitmq.libraries.mapping import FieldPaths


def save_job_grouping(job: Job, broker_id: int, vhost: str, queue: str) -> None:
    """Call this when creating a job that selects by group key or source queue."""
    reader = load_queue_reader(broker_id, vhost, queue)
    JobGrouping.objects.create(
        job=job, version=reader.grouping_version, topology=reader.topology, mapping=reader.failure_mapping or ()
    )


def load_job_reader(job: Job, vhost: str, queue: str) -> ContentReader:
    """Return a reader that groups messages as when the job was created. It uses today's masking rules."""
    reader = load_queue_reader(job.broker_id or 0, vhost, queue)
    saved = JobGrouping.objects.filter(job=job).first()
    if saved is None:
        return reader
    settings = reader.settings
    if saved.mapping is not None:
        mappings = ((queue, FieldPaths(*saved.mapping)),) if saved.mapping else ()
        settings = replace(settings, failure_mappings=mappings)
    return replace(reader, settings=settings, topology=bytes(saved.topology), grouping_version=saved.version)

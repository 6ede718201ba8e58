"""Writes and reads the encrypted archive."""

from brokers.core import clock
from brokers.jobs.models import Job, JobState
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.models import ArchiveSegment, Place, Reason
from brokers.messages.store.segments import read_segment, write_segments
from brokers.messages.store.storage import get_messages_with_content, insert_messages
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.registry.models import Broker
from tests.support.messages.archive import read_body


def store(broker: Broker, *bodies: str, place: Place = Place.HERE) -> list[int]:
    return insert_messages(broker, "/", "dead", _build_deliveries(bodies), "ann", place=place)


def store_undo(broker: Broker, title: str, *bodies: str, **params: object) -> Job:
    params |= {"kind": "replay", "vhost": "/", "queue": "dead", "keeps_undo": True}
    now_ms = clock.now_ms()
    job = Job.objects.create(
        kind="replay",
        broker=broker,
        source=build_queue_lock_key(broker.pk, "/", "dead"),
        title=title,
        params=params,
        state=JobState.DONE,
        created_ms=now_ms,
    )
    write_segments(
        broker.pk, "/", "dead", Reason.UNDO, _build_deliveries(bodies), job_id=job.pk, expires_ms=now_ms + clock.DAY_MS
    )
    return job


def store_each_kind(broker: Broker, label: str) -> None:
    store(broker, f"{label} message")
    store(broker, f"{label} copy", place=Place.COPY)
    store_undo(broker, f"{label} job", f"{label} undo")


def read_stored() -> list[tuple[str, str, str]]:
    """Check the store's consistency, and return each message's broker, its place or job, and its body."""
    found = [(row.broker.name, row.place, read_body(row).decode("latin-1")) for row in get_messages_with_content()]
    for segment in ArchiveSegment.objects.all():
        contents = read_segment(segment.pk)
        assert len(contents) == segment.count
        if segment.job_id is None:
            assert sorted(segment.messages.values_list("slot", "broker")) == [
                (n, segment.key.broker_id) for n in contents
            ]
        else:
            job = Job.objects.get(pk=segment.job_id, broker=segment.key.broker)
            found += [(job.broker.name, job.title, message.body.decode("latin-1")) for message in contents.values()]
    return sorted(found)


def _build_deliveries(bodies: tuple[str, ...]) -> list[Delivery]:
    return [Delivery(1, False, b"", b"work", b"\0\0", body.encode()) for body in bodies]

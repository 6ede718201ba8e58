"""Publishes an uploaded file as a background job.

The job records its position before it publishes each batch. After a crash, it reports the messages that were in flight
as unconfirmed, and never sends them again.
"""

from collections import Counter, deque
from collections.abc import Iterable, Iterator
from itertools import chain, islice
from typing import IO, Any, Final

import msgspec
from django.db import DatabaseError, transaction

from brokers.core.disk_full import is_disk_full
from brokers.jobs import services as jobs
from brokers.jobs.models import Job
from brokers.jobs.running_job import JobFailedError, Reason, RunningJob, StopJob
from brokers.jobs.uploads import iter_upload_parts, store_upload
from brokers.messages.files.outcome import FileOutcome
from brokers.messages.files.read import FileMessage
from brokers.messages.sending.publishing.publisher import PublishStatus, publish_messages
from brokers.messages.sending.routing.team_reach import TeamReach
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor
from dashboard.accounts.rights import ANY_QUEUE, Permission, QueueName, Rights
from dashboard.common.confirmations.allowance import Allowance, MoreThanConfirmedError
from dashboard.messages.actions.messages import audit_publish, format_publish_counts
from dashboard.messages.actions.publish_confirmation import preview_publish
from dashboard.messages.actions.publish_file import PublishTarget, check_file
from dashboard.messages.actions.queue_audit import act_on_queue
from dashboard.messages.actions.team_limit import fetch_team_reach

KIND: Final = "messages.publish"
_BATCH: Final = 250
_BATCH_BYTES: Final = 4 << 20


def start_publish_job(
    actor: Actor, target: PublishTarget, file: IO[bytes], max_bytes: int, allowance: Allowance
) -> Job:
    """Check and store every message in a file, and queue the job. Raises the errors of `check_file`.

    The job publishes nothing if full queues would drop more messages than `allowance` covers.
    """
    params: dict[str, Any] = {
        "vhost": target.vhost,
        "exchange": target.exchange,
        "key": target.key,
        "whole": actor.rights.can_see_whole_broker(target.broker.pk),
        "teams": actor.rights.get_team_limit(Permission.REPLAY, target.broker.pk, target.vhost),
        "allowance": allowance.as_json(),
        "total": 0,
        "parts": 0,
    }

    def encode_batches() -> Iterator[bytes]:
        for batch in _split_into_batches(check_file(actor, target, file, max_bytes)):
            params["total"] += len(batch)
            params["parts"] += 1
            yield msgspec.msgpack.encode(batch)

    with audit_publish(actor, target.broker, target.vhost, target.exchange, target.key) as done:
        done.add_details(**allowance.to_audit_log_details())
        try:
            with store_upload(encode_batches()) as token, transaction.atomic():
                params["parts_token"] = token
                job = jobs.create_job(
                    KIND, title="Publish a file", broker=target.broker, params=params, by_whom=actor.who
                )
                done.hand_over_to_background_job(job)
        except DatabaseError as error:
            if not is_disk_full(error):
                raise
            raise ActionRefusedError(
                "Warren's disk is too full for this file. Use `warren messages publish`."
            ) from error
    return job


def get_queue_for_permission_check(rights: Rights, job: Job) -> QueueName:
    """A team's grant is enough only for a job that is limited to the member's teams."""
    own = rights.get_team_limit(Permission.REPLAY, job.broker_id, job.params["vhost"]) or ()
    teams = job.params.get("teams")
    return ANY_QUEUE if teams and set(teams) <= set(own) else None


def stop_publish_job(actor: Actor, job: Job) -> None:
    """Raises RefusedError, or ActionRefusedError if the job has ended."""
    vhost = job.params["vhost"]
    queue = get_queue_for_permission_check(actor.rights, job)
    subject = f"job {job.pk}"
    intent = {"exchange": job.params["exchange"] or "(default)", "key": job.params["key"]}
    with act_on_queue(
        actor, "letters.stop_publish", Permission.REPLAY, job.broker, vhost, queue, intent, subject
    ) as done:
        try:
            stopped = jobs.cancel_job(job.pk)
        except jobs.JobEndedError as error:
            raise ActionRefusedError(error.detail) from error
        done.detail = "The job will stop after the messages in flight." if stopped.is_live else stopped.detail


def load_outcome(job: Job) -> FileOutcome:
    counts = Counter({PublishStatus(status): count for status, count in job.counts.items()})
    return FileOutcome(
        job.params["total"], counts, list(job.progress.get("failures", ())), job.progress.get("error", "")
    )


def run(running: RunningJob) -> None:
    if running.job.broker is None:
        raise JobFailedError("The broker was removed.")
    _FilePublisher(running).run(running.job.broker)


def _split_into_batches(entries: Iterable[FileMessage]) -> Iterator[list[FileMessage]]:
    batch: list[FileMessage] = []
    size = 0
    for entry in entries:
        batch.append(entry)
        size += len(entry.message.body) + len(entry.message.properties)
        if len(batch) >= _BATCH or size >= _BATCH_BYTES:
            yield batch
            batch = []
            size = 0
    if batch:
        yield batch


class _FilePublisher:
    def __init__(self, running: RunningJob) -> None:
        self._running = running
        self._outcome = load_outcome(running.job)
        self._entries = self._load_unsent_entries()
        # The locations of the loaded messages that have no outcome yet.
        self._pending: deque[str] = deque()
        self._stop: StopJob | None = None

    def run(self, broker: Broker) -> None:
        outcome = self._outcome
        self._skip_interrupted_messages()
        self._publish(broker)
        is_canceled = self._stop is not None and self._stop.reason is Reason.CANCELLED
        unsent = chain(self._pending, (entry.location for entry in self._entries))
        if (outcome.error or is_canceled) and (location := next(unsent, "")):
            outcome.record_first_unsent(location)
        self._pending.clear()
        self._save()
        self._running.detail = f"{format_publish_counts(outcome.counts) or 'Nothing'}."
        if outcome.error:
            raise JobFailedError(f"{outcome.error} Before the error: {self._running.detail}")
        if self._stop is not None:
            raise self._stop

    def _load_unsent_entries(self) -> Iterator[FileMessage]:
        parts = iter_upload_parts(self._running.params["parts_token"], self._running.params["parts"])
        entries = chain.from_iterable(msgspec.msgpack.decode(part, type=list[FileMessage]) for part in parts)
        return islice(entries, self._outcome.counts.total(), None)

    def _skip_interrupted_messages(self) -> None:
        count = self._running.progress.get("in_flight", 0)
        if locations := [entry.location for entry in islice(self._entries, count)]:
            self._outcome.counts[PublishStatus.UNCONFIRMED] += count
            self._outcome.failures.append(
                f"{locations[0]} to {locations[-1]}: Warren was interrupted, so some of these messages may not have "
                "arrived. They were not sent again."
            )

    def _publish(self, broker: Broker) -> None:
        params = self._running.params
        try:
            unsent = (entry.message for entry in self._load_unsent_entries())
            losses = preview_publish(broker, params["vhost"], params["exchange"], unsent).losses
            Allowance.from_json(params.get("allowance", {})).check_losses_within_limits(losses)
            messages = self._iter_messages(fetch_team_reach(broker, params["vhost"], params.get("teams")))
            for result in publish_messages(broker, params["vhost"], params["exchange"], messages):
                # The broker's text can reveal its URL and users.
                reason = result.reason if params["whole"] or not result.by_broker else ""
                self._outcome.record(self._pending.popleft(), result.fate, reason)
        except MoreThanConfirmedError as error:
            self._outcome.error = f"{error} The queue is full. Preview the file again."
        except BrokerError as error:
            hidden = "The broker rejected the request or is unreachable."
            self._outcome.error = f"{error.detail} {error.remedy}".strip() if params["whole"] else hidden

    def _iter_messages(self, reach: TeamReach | None) -> Iterator[RawMessage]:
        """Yield the remaining messages. A stop request ends the iteration, so that pending confirms still count."""
        exchange = self._running.params["exchange"].encode()
        for batch in _split_into_batches(self._entries):
            self._pending.extend(entry.location for entry in batch)
            try:
                self._running.raise_if_stop_requested()
            except StopJob as stop:
                self._stop = stop
                return
            for message in (entry.message for entry in batch):
                if reach and (obstacle := reach.find_obstacle(exchange, message.routing_key, message.properties)):
                    self._outcome.error = obstacle
                    return
            self._save()
            yield from (entry.message for entry in batch)

    def _save(self) -> None:
        outcome = self._outcome
        self._running.counts.update({status.value: count for status, count in outcome.counts.items()})
        self._running.persist_progress(
            {"in_flight": len(self._pending), "failures": list(outcome.failures), "error": outcome.error}
        )

"""Starts replay jobs, at most one per queue."""

from __future__ import annotations

import json
import secrets

import msgspec
from django.db import transaction

from brokers.jobs import services as jobs
from brokers.jobs.models import Job
from brokers.messages.replay.attachment import Attachment, save_attachment
from brokers.messages.replay.spec import REPLAY, Spec, Target, serialize_replay_spec
from brokers.registry.models import Broker


def build_queue_lock_key(broker_id: int, vhost: str, queue: str) -> str:
    """Return the key that jobs use to lock a queue, so that only one job uses the queue at a time."""
    return json.dumps([broker_id, vhost, queue])


@transaction.atomic
def start_replay(
    broker: Broker, spec: Spec, by_whom: str, target_broker: Broker | None = None, attachment: Attachment | None = None
) -> Job:
    """Queue a replay job. Raises BusyError if another job is using the same queue."""
    spec = msgspec.structs.replace(spec, token=secrets.token_hex(6))
    title = f"{spec.queue} → {describe_target(spec.target, target_broker)}"
    # A synchronous job claims archived messages one by one, and must work while a replay is paused.
    source = "" if spec.is_synchronous else build_queue_lock_key(broker.pk, spec.vhost, spec.queue)
    job = jobs.create_job(
        REPLAY, title=title, source=source, broker=broker, params=serialize_replay_spec(spec), by_whom=by_whom
    )
    if attachment is not None:
        save_attachment(job, attachment)
    return job


def describe_target(target: Target, broker: Broker | None = None) -> str:
    """Return a short description of a replay's target."""
    if target.is_put_back:
        return "put back"
    if not target.requires_publishing:
        return "deleted" if target.kind == "nowhere" else "archive"
    if target.kind == "origin":
        words = "origin"
    elif target.kind == "own_queue":
        words = "source queue"
    elif target.kind == "queue":
        words = target.queue
    else:
        words = f"exchange {target.exchange or '(default)'}" + (
            f", key {target.routing_key_for_display}" if target.key else ""
        )
    if target.vhost is not None:
        words += f" in {target.vhost}"
    return words if broker is None else f"{words} on {broker.name}"

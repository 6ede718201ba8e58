"""Starting a replay: one at a time for each queue."""

from __future__ import annotations

import json
import secrets

import msgspec

from brokers.jobs import services as jobs
from brokers.jobs.models import Job
from brokers.messages.replay.spec import REPLAY, Spec, Target, params_of
from brokers.registry.models import Broker


def source_of(broker_id: int, vhost: str, queue: str) -> str:
    """Return what at most one live job may take letters from."""
    return json.dumps([broker_id, vhost, queue])


def start(broker: Broker, spec: Spec, by_whom: str, target_broker: Broker | None = None) -> Job:
    """Queue a replay. Raises BusyError where another job works on the same queue."""
    spec = msgspec.structs.replace(spec, token=secrets.token_hex(6))
    title = f"{spec.queue} → {target_words(spec.target, target_broker)}"
    source = source_of(broker.pk, spec.vhost, spec.queue)
    return jobs.create(REPLAY, title=title, source=source, broker=broker, params=params_of(spec), by_whom=by_whom)


def target_words(target: Target, broker: Broker | None = None) -> str:
    """Say where letters go."""
    if not target.publishes:
        return "deleted" if target.kind == "nowhere" else "archive"
    if target.kind == "origin":
        words = "origin"
    elif target.kind == "own_queue":
        words = "source queue"
    elif target.kind == "queue":
        words = target.queue
    else:
        words = f"exchange {target.exchange or '(default)'}" + (f", key {target.key}" if target.key else "")
    if target.vhost is not None:
        words += f" in {target.vhost}"
    return words if broker is None else f"{words} on {broker.name}"

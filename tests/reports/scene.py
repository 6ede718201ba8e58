"""A broker with two teams, and a week of problems, replays, access changes and node metrics."""

from dataclasses import dataclass

import numpy as np

from brokers.access.models import AccessChange
from brokers.core.clock import DAY_MS, HOUR_MS, MINUTE_MS
from brokers.findings.faults import BACKLOG, ProblemIdentity
from brokers.jobs.models import Job
from brokers.metrics.series.levels import Level
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker, BrokerObject
from brokers.teams.models import QueueProfile, Team
from brokers.timeline.annotations.models import Annotation
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, snapshot_queue
from tests.support.synthetic_history import write_synthetic_history
from tests.support.warren.notifying import store_occurrence

# Monday, 24 November 2025, 00:00 UTC.
MONDAY = 1_763_942_400_000
NOW = MONDAY + 20 * MINUTE_MS
MIB = 2**20
NODE = "rabbit@one"


@dataclass
class Scene:
    broker: Broker
    orders: Team
    search: Team


def build_scene() -> Scene:
    broker = make_broker("shop")
    places = (("blue", "orders"), ("blue", "orders.dead"), ("blue", "mail"), ("green", "index"))
    objects = {
        Kind.VHOST: [SnapshotObject("", "blue"), SnapshotObject("", "green")],
        Kind.QUEUE: [snapshot_queue(vhost, name, ready=0) for vhost, name in places],
        Kind.NODE: [SnapshotObject("", NODE, {"running": 1})],
    }
    append_snapshot(broker, objects, whole={}, at_ms=NOW)
    orders, search = (Team.objects.create(name=name) for name in ("Orders", "Search"))
    for (vhost, name), team in zip(places, (orders, orders, None, search), strict=True):
        QueueProfile.objects.create(broker=broker, vhost=vhost, name=name, team=team)
    add_problem(broker, "blue", "orders", MONDAY - 2 * DAY_MS, 45, "Falling behind")
    add_problem(broker, "blue", "mail", MONDAY - 3 * DAY_MS, 5)
    add_problem(broker, "green", "index", MONDAY - 4 * DAY_MS, 12, "Losing messages", severity="critical")
    add_problem(broker, "blue", "orders", MONDAY - 20 * DAY_MS, 600)
    add_problem(broker, "blue", "orders.dead", MONDAY - DAY_MS, 900, "Only advice", needs_action=False)
    deployed_ms = MONDAY - 2 * DAY_MS - 7 * MINUTE_MS
    Annotation.objects.create(broker=broker, vhost="blue", queues="orders", at_ms=deployed_ms, kind="deploy", text="v2")
    for vhost, queue, days in (("blue", "orders.dead", 1), ("green", "index", 2), ("blue", "orders.dead", 20)):
        add_replay(broker, vhost, queue, MONDAY - days * DAY_MS)
    for vhost, days in (("blue", 1), ("green", 2), ("blue", 20)):
        at_ms = MONDAY - days * DAY_MS
        granted = {"configure": "", "write": ".*", "read": ""}
        change = {"kind": "permissions", "user": f"app-{vhost}", "vhost": vhost, "after": granted}
        AccessChange.objects.create(broker=broker, at_ms=at_ms, since_ms=at_ms - MINUTE_MS, **change)
    return Scene(broker, orders, search)


def add_problem(broker, vhost, queue, started_ms, minutes, title="No consumers", **fields):
    fields = {"severity": "warning", "source": "health", "ended_ms": started_ms + minutes * MINUTE_MS} | fields
    fault = ProblemIdentity(broker.pk, "queue", vhost, queue, BACKLOG)
    return store_occurrence(fault, title=title, started_ms=started_ms, **fields)


def add_replay(broker, vhost, queue, at_ms):
    params = {"kind": "replay", "vhost": vhost, "queue": queue, "target": {"kind": "queue", "queue": "work"}}
    times = {"created_ms": at_ms, "started_ms": at_ms, "ended_ms": at_ms + 1000}
    counts = {"sent": 1234, "total": 1234}
    return Job.objects.create(
        kind="replay", broker=broker, params=params, counts=counts, state="done", by_whom="mara", **times
    )


def add_node_history(broker, days, limit_at_spike=1000):
    """Memory grows by 10 MiB a day to 700 MiB, and the disk loses 100 MiB a day. Each has one spike."""
    level = Level.TEN_MINUTES
    age_days = np.arange(-days * DAY_MS, 0, level.resolution_ms) / DAY_MS
    values = {
        "memory_used": (700 + 10 * age_days) * MIB,
        "memory_limit": np.full(len(age_days), 1000.0 * MIB),
        "disk_free": (50_000 - 100 * age_days) * MIB,
        "disk_limit": np.full(len(age_days), 50.0 * MIB),
        "connections": np.full(len(age_days), 40.0),
    }
    spike = -(2 * DAY_MS + HOUR_MS) // level.resolution_ms
    values["memory_used"][spike] = 900 * MIB
    values["memory_limit"][spike] = limit_at_spike * MIB
    values["disk_free"][spike] = 40_960 * MIB
    values["connections"][spike] = 75
    slots = np.array([BrokerObject.objects.get(broker=broker, kind="node").slot], np.uint32)
    columns = {name: column[None, :] for name, column in values.items()}
    write_synthetic_history(broker.pk, Kind.NODE, slots, level, MONDAY - days * DAY_MS, columns)

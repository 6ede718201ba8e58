"""Compares the CPU time of the Report page for a year and for a week. A year may take three times as long.

The broker has three nodes with history at every resolution, and 100 teams. Problems, deploys, replays and access
changes arrive at a steady rate for 400 days, and are spread over all queues.
"""

import argparse
from functools import partial
from pathlib import Path

from benchmarks.support.cpu import measure_median_ms
from benchmarks.support.isolation import set_up_django, working_folder
from benchmarks.support.results import Result

# The end of a history window at every resolution.
_END_MS = 1_762_560_000_000
_TEAMS = 100
_NODES = 3


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--queues", type=int, default=10_000)
    parser.add_argument("--problems", type=int, default=100_000, help="in 400 days, with a tenth as many other records")


def run(options: argparse.Namespace) -> list[Result]:
    with working_folder("warren-report-") as folder:
        set_up_django(folder, "ERROR")
        from django.conf import settings
        from django.core.management import call_command
        from django.test import Client

        import brokers.core.clock
        from dashboard.accounts.models import Role
        from tests.support.builders import make_user
        from tests.support.clock import Clock

        settings.STORAGES["staticfiles"] = {"BACKEND": "django.contrib.staticfiles.storage.StaticFilesStorage"}
        Path(settings.STATIC_ROOT).mkdir(exist_ok=True)
        call_command("migrate", verbosity=0)
        clock = brokers.core.clock.source = Clock()
        clock.freeze(_END_MS)
        _store_broker(options.queues)
        _store_records(options.queues, options.problems)
        client = Client(HTTP_HOST="localhost")
        client.force_login(make_user("admin", Role.ADMINISTRATOR), "django.contrib.auth.backends.ModelBackend")

        def load_page(query: str) -> None:
            assert "Peak memory" in client.get(f"/report?{query}").text

        results = []
        for name, team in (("All teams", ""), ("One team", "1")):
            year, week = (measure_median_ms(partial(load_page, f"range={span}&team={team}")) for span in ("1y", "7d"))
            results.append(Result(f"{name}, a year", year, "ms", "a week", week))
        return results


def _store_broker(queues: int) -> None:
    import numpy as np

    from brokers.core.clock import DAY_MS
    from brokers.metrics.series.generated import get_sample_interval_ms, write_synthetic_window
    from brokers.metrics.series.levels import ROLLED
    from brokers.metrics.series.metrics import Kind
    from brokers.metrics.series.retention import Retention
    from brokers.registry.models import BrokerObject
    from brokers.teams.models import Team
    from tests.support.builders import SnapshotObject, append_snapshot, make_broker, snapshot_queue

    broker = make_broker("large")
    objects = {
        Kind.VHOST: [SnapshotObject("", "/")],
        Kind.QUEUE: [snapshot_queue("/", f"app{number % _TEAMS}.{number}", ready=0) for number in range(queues)],
        Kind.NODE: [SnapshotObject("", f"rabbit@{number}", {"running": 1}) for number in range(_NODES)],
    }
    append_snapshot(broker, objects, whole={}, at_ms=_END_MS)
    for number in range(_TEAMS):
        Team.objects.create(name=f"Team {number}", queues=[{"include": [f"app{number}.*"]}])
    # History is stored by kind, so the report never opens the queues' blocks.
    slots = np.array(sorted(BrokerObject.objects.filter(kind="node").values_list("slot", flat=True)), np.uint32)
    random = np.random.default_rng(1)
    for level in ROLLED:
        shape = _NODES, level.window_ms // get_sample_interval_ms(level)
        kept_ms = min(400 * DAY_MS, Retention().get_duration_ms(level))
        for end_ms in range(_END_MS, _END_MS - kept_ms, -level.window_ms):
            names = "memory_used", "memory_limit", "disk_free", "disk_limit", "connections"
            values = {name: random.integers(1, 2**30, shape).astype(float) for name in names}
            write_synthetic_window(broker.pk, level, end_ms - level.window_ms, end_ms, {Kind.NODE: (slots, values)})


def _store_records(queues: int, problems: int) -> None:
    from benchmarks.storage.aged.rows import FULL_DAYS, TIME, Past, Sql, cycle
    from brokers.access.models import AccessChange
    from brokers.findings.faults import BACKLOG, ProblemIdentity
    from brokers.findings.models import Occurrence
    from brokers.jobs.models import Job
    from brokers.timeline.annotations.models import Annotation

    queue = Sql(f"'app' || (i % {_TEAMS}) || '.' || (i % {queues})")
    place = {"broker": 1, "vhost": "/"}
    fault = {"kind": "queue", "name": queue, "code": BACKLOG, "source": "health", "title": "No consumers"}
    severity = cycle("warning", "warning", "critical")
    ended_ms = Sql("t + 1000 * (i * 7919 % 3000)")
    Past(FULL_DAYS, _END_MS, problems).insert(Occurrence, **place, **fault, severity=severity, ended_ms=ended_ms)
    records = list(Occurrence.objects.only("name"))
    for record in records:
        record.key = ProblemIdentity(1, "queue", "/", record.name, BACKLOG).key
    Occurrence.objects.bulk_update(records, ["key"], batch_size=200)
    past = Past(FULL_DAYS, _END_MS, problems // 10)
    past.insert(Annotation, **place, text="Version 2", kind="deploy", who="admin")
    granted = {"configure": "", "write": ".*", "read": ".*"}
    past.insert(AccessChange, **place, kind="permissions", user=queue, after=granted)
    params = Sql(f"json_object('kind', 'replay', 'vhost', '/', 'queue', {queue.text})")
    past.insert(Job, broker=1, kind="replay", params=params, state="done", started_ms=TIME, ended_ms=TIME)

"""Measures the cost of teams with 10,000 queues, 100 teams and 500 rules that notify owners.

`python -m benchmarks.teams [--queues N --teams N --rules N]` uses its own database and sends nothing. It prints the CPU
time of each step without teams and with teams, measured in the same run.
"""

from __future__ import annotations

import argparse
import os
import statistics
import tempfile
import time
from collections.abc import Callable

import numpy as np

EVERY_MS = 5_000
REPEATS = 15
FIRING = 1_000


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name, default in (("queues", 10_000), ("teams", 100), ("rules", 500)):
        parser.add_argument(f"--{name}", type=int, default=default)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="warren-bench-") as folder:
        os.environ |= {"WARREN_DATA_DIR": folder, "DJANGO_SETTINGS_MODULE": "dashboard.settings"}
        import django
        from django.core.management import call_command

        django.setup()
        call_command("migrate", verbosity=0)
        _compare_with_and_without_teams(options.queues, options.teams, options.rules)


def _measure_ms(step: Callable[[], object], prepare: Callable[[], object] = lambda: None) -> float:
    times = []
    for _ in range(REPEATS):
        prepare()
        began = time.thread_time()
        step()
        times.append((time.thread_time() - began) * 1000)
    return statistics.median(times)


def _compare_with_and_without_teams(queues: int, teams: int, rules: int) -> None:
    from brokers.alerts.evaluate import evaluate_rules
    from brokers.alerts.models import Alert, Channel, Notification, Rule
    from brokers.clock import now_ms
    from brokers.registry import slots
    from brokers.registry.models import Broker
    from brokers.series import store
    from brokers.series.codec import Snapshot, Table
    from brokers.series.metrics import Kind
    from brokers.teams.models import Team
    from dashboard.accounts.audit import get_command_line_actor
    from dashboard.lists.queues.listing import QUEUES
    from dashboard.notifying.compose import create_due_notifications
    from dashboard.queries.metrics.facts import list_broker_states

    broker = Broker.objects.create(name="bench")
    names = [slots.ObjectName(f"vhost-{number % 20}", f"team{number % teams}.q{number}") for number in range(queues)]
    slots.assign_object_ids(broker, Kind.QUEUE, names, 1)
    directory = slots.ObjectIndex(broker.pk)
    directory.refresh()
    Channel.objects.bulk_create(
        Channel(name=f"team{number}", kind="webhook", fallback=number == 0, changed_ms=1) for number in range(teams)
    )
    # Only the first rule fires, on queues of every team.
    Rule.objects.bulk_create(
        Rule(name=f"Rule {number}", kind="queue", measure="ready", above=100 + 1000 * number, changed_ms=1)
        for number in range(rules)
    )
    ready = np.where(np.arange(queues) < FIRING, 500.0, 1.0)
    moments = iter(range(now_ms() - 3 * REPEATS * EVERY_MS, now_ms(), EVERY_MS))
    rights = get_command_line_actor().rights

    def store_snapshot() -> None:
        table = Table(np.arange(queues, dtype=np.uint32), {"ready": ready})
        store.save_snapshot(broker.pk, Snapshot(next(moments), {Kind.QUEUE: table}), EVERY_MS)

    def reset_notifications() -> None:
        Notification.objects.all().delete()
        Alert.objects.update(told_ms=None)

    def list_queues() -> None:
        rows = QUEUES.load_rows(rights, list_broker_states(rights, now_ms()))
        QUEUES.filter_and_sort_rows(rows, QUEUES.query(sort="owner"))
        QUEUES.get_filter_options(rows)

    def measure_steps() -> dict[str, float]:
        return {
            "evaluate the rules after a poll": _measure_ms(
                lambda: evaluate_rules(broker.pk, directory), store_snapshot
            ),
            f"write notifications for {min(FIRING, queues):,} alerts": _measure_ms(
                create_due_notifications, reset_notifications
            ),
            "sort the queue list by owner": _measure_ms(list_queues),
            "the same after a team changed": _measure_ms(
                list_queues, lambda: [one.save() for one in Team.objects.all()[:1]]
            ),
        }

    without = measure_steps()
    for number in range(teams):
        patterns = [{"name": f"team{number}.*"}, {"name": f"*.team{number}.retry"}, {"vhost": f"own-{number}"}]
        Team.objects.create(name=f"Team {number}", queues=patterns, notify=[f"team{number}"])
    Rule.objects.update(notify_owners=True)
    print(f"{queues:,} queues and {rules} rules; CPU time without teams and with {teams} teams")
    for step, took_ms in measure_steps().items():
        print(f"  {step}: {without[step]:.0f} ms, {took_ms:.0f} ms ({took_ms / without[step]:.2f} times)")
    print(f"  {Notification.objects.count()} notifications with teams")


if __name__ == "__main__":
    main()

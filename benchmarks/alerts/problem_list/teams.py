"""Measures what teams add to rules, notifications and the queue list. Sends nothing."""

import numpy as np

from benchmarks.support.cpu import REPEATS, measure_median_ms
from benchmarks.support.results import Result

EVERY_MS = 5_000
FIRING = 1_000


def measure_teams(queues: int, teams: int, rules: int) -> list[Result]:
    from brokers.alerts.evaluation.evaluate import evaluate_rules
    from brokers.alerts.models import Channel, Notification, Recipient, Rule
    from brokers.core.clock import now_ms
    from brokers.metrics.series import store
    from brokers.metrics.series.codec import Snapshot, Table
    from brokers.metrics.series.metrics import Kind
    from brokers.registry import slots
    from brokers.registry.models import Broker
    from brokers.teams.models import Team
    from dashboard.accounts.audit import get_command_line_actor
    from dashboard.common.metrics.facts import list_broker_states
    from dashboard.queues.lists.listing import QUEUES
    from tests.support.warren.notifying import queue_notifications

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
        Recipient.objects.all().delete()

    def list_queues() -> None:
        rows = QUEUES.load_rows(rights, list_broker_states(rights, now_ms()))
        QUEUES.filter_and_sort_rows(rows, QUEUES.query(sort="owner"))
        QUEUES.get_filter_options(rows)

    def measure_steps() -> dict[str, float]:
        return {
            "evaluate the rules after a poll": measure_median_ms(
                lambda: evaluate_rules(broker.pk, directory), store_snapshot
            ),
            f"write notifications for {min(FIRING, queues):,} alerts": measure_median_ms(
                queue_notifications, reset_notifications
            ),
            "sort the queue list by owner": measure_median_ms(list_queues),
            "the same after a team changed": measure_median_ms(
                list_queues, lambda: [one.save() for one in Team.objects.all()[:1]]
            ),
        }

    without = measure_steps()
    for number in range(teams):
        patterns = [{"name": f"team{number}.*"}, {"name": f"*.team{number}.retry"}, {"vhost": f"own-{number}"}]
        Team.objects.create(name=f"Team {number}", queues=patterns, notify=[f"team{number}"])
    Rule.objects.update(notify_owners=True)
    return [Result(step, ms, "ms", "without teams", without[step]) for step, ms in measure_steps().items()]

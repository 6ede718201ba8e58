"""What rules cost: 500 of them on 10,000 queues at each tick, and a backtest of one over days.

`python -m benchmarks.alert_rules [--queues N --rules N --ticks N --days N --cadence S]` works on a database of its own
and prints a table. Times are of one core's work. The history has a poll each `--cadence` seconds for the last 48 hours,
for which single polls are kept, and one a minute before.
"""

from __future__ import annotations

import argparse
import os
import resource
import tempfile
import time

import numpy as np

EVERY_MS = 5_000
SINGLE_MS = 48 * 3_600_000
MEASURES = (
    *("ready", "unacked", "consumers", "total", "growth", "publish_rate", "ack_rate", "deliver_rate"),
    "time_lag",
)


def main() -> None:
    """Measure, and print it."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name, usual in (("queues", 10_000), ("rules", 500), ("ticks", 60), ("days", 7), ("cadence", 10)):
        parser.add_argument(f"--{name}", type=int, default=usual)
    asked = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="warren-bench-") as folder:
        os.environ |= {"WARREN_DATA_DIR": folder, "DJANGO_SETTINGS_MODULE": "dashboard.settings"}
        import django
        from django.core.management import call_command

        django.setup()
        call_command("migrate", verbosity=0)
        _ticks(asked.queues, asked.rules, asked.ticks)
        if asked.days:
            _backtest(asked.queues, asked.days, asked.cadence * 1000)


def _broker(name: str, queues: int):
    from brokers.registry import slots
    from brokers.registry.models import Broker
    from brokers.registry.slots import ObjectName
    from brokers.series.metrics import Kind

    broker = Broker.objects.create(name=name, management_url="http://127.0.0.1:9")
    names = [ObjectName(f"vhost-{number % 20}", f"team{number % 50}.queue-{number}") for number in range(queues)]
    slots.assign(broker, Kind.QUEUE, names, 1)
    return broker


def _ticks(queues: int, rules: int, ticks: int) -> None:
    from brokers.alerts.evaluate import evaluate
    from brokers.alerts.models import Alert, Rule
    from brokers.registry.slots import Directory
    from brokers.series import store
    from brokers.series.codec import Frame, Table
    from brokers.series.metrics import Kind

    broker = _broker("live", queues)
    Rule.objects.bulk_create(
        [
            Rule(
                name=f"Rule {number}",
                kind="queue",
                measure=MEASURES[number % len(MEASURES)],
                # Every other rule looks at all queues, the others at those of a team.
                object="" if number % 2 else f"team{number % 50}.*",
                above=2_000 + number * 10,
                for_ms=60_000,
                changed_ms=1,
            )
            for number in range(rules)
        ]
    )
    chance, start = np.random.default_rng(1), time.time_ns() // 1_000_000 - ticks * EVERY_MS
    ready, counted = chance.exponential(200, queues), np.zeros(queues)
    directory = Directory(broker.pk)
    directory.refresh()
    took = []
    for tick in range(ticks):
        ready = np.maximum(ready + chance.normal(0, 30, queues), 0).round()
        counted = counted + chance.poisson(50, queues)
        figures = {"ready": ready, "unacked": ready / 10, "consumers": np.ones(queues), "time_lag": ready / 20}
        figures |= {"published": counted, "acknowledged": counted, "delivered": counted}
        table = Table(np.arange(queues, dtype=np.uint32), figures)
        store.append(broker.pk, Frame(start + tick * EVERY_MS, {Kind.QUEUE: table}), EVERY_MS)
        began = time.thread_time()
        evaluate(broker.pk, directory)
        took.append((time.thread_time() - began) * 1000)
    settled = sorted(took[ticks // 3 :])
    memory = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1024
    print(f"{rules} rules on {queues:,} queues, {ticks} ticks, {Alert.objects.count():,} alerts")
    print(
        f"  a tick: median {settled[len(settled) // 2]:.0f} ms, most {settled[-1]:.0f} ms; process {memory} MB",
        flush=True,
    )


def _backtest(queues: int, days: int, cadence_ms: int) -> None:
    from benchmarks.synthetic import Queues, frames
    from brokers.alerts.backtest import backtest
    from brokers.alerts.compiled_rule import compile_rule
    from brokers.alerts.document import RuleDocument, rule_of
    from brokers.registry.slots import Directory
    from brokers.series import store, upkeep

    broker = _broker("past", queues)
    end_ms = time.time_ns() // 1_000_000
    start_ms = end_ms - days * 86_400_000
    single_ms, made = max(start_ms, end_ms - SINGLE_MS), Queues(queues)
    for begin_ms, until_ms, every_ms in ((start_ms, single_ms, 60_000), (single_ms, end_ms, cadence_ms)):
        for number, frame in enumerate(frames(made, begin_ms, until_ms, every_ms)):
            store.append(broker.pk, frame, every_ms)
            if number % 500 == 499:
                upkeep.keep(broker.pk, seconds=3600)
    while upkeep.keep(broker.pk, seconds=3600):
        pass
    directory = Directory(broker.pk)
    directory.refresh()
    # None fires, a few do, and one in twenty.
    for above in (1_000_000, 495, 300):
        rule = RuleDocument.model_validate({"name": "Backtest", "measure": "ready", "above": above, "for": "5m"})
        began = time.thread_time()
        found = backtest(compile_rule(rule_of(rule)), broker, directory, start_ms, end_ms)
        took = time.thread_time() - began
        print(f"  backtest over {days} days, above {above:,}: {took:.1f} s, {len(found):,} firings", flush=True)


if __name__ == "__main__":
    main()

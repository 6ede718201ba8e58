"""Measures the cost of evaluating 500 alert rules on 10,000 queues, and of a multi-day backtest.

Uses a temporary database and prints a table. Times are CPU time on one core. The history has one poll every `--cadence`
seconds for the last 48 hours (the raw retention), and one per minute before that.
"""

import argparse
import resource
import statistics
import tempfile
import time
from pathlib import Path

import numpy as np
from django.core.management import call_command

from benchmarks.support.baseline import ROOT, add_against_argument, call_in_checkout, list_importable_checkouts
from benchmarks.support.isolation import set_up_django, working_folder

EVERY_MS = 5_000
WINDOWS_MS = (60_000, 300_000, 900_000)
# These fill the longest window before the first evaluation, as after a restart.
EARLIER_POLLS = max(WINDOWS_MS) // EVERY_MS
SINGLE_MS = 48 * 3_600_000
MEASURES = (
    *("ready", "unacked", "consumers", "total", "growth", "publish_rate", "ack_rate", "deliver_rate"),
    "time_lag",
)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add_against_argument(parser)
    for name, usual in (("queues", 10_000), ("rules", 500), ("ticks", 60), ("days", 7), ("cadence", 10)):
        parser.add_argument(f"--{name}", type=int, default=usual)


def run(options: argparse.Namespace) -> None:
    with working_folder("warren-bench-") as folder:
        checkouts = list_importable_checkouts(options.against, folder)
        runs = [(f"{label}, no windows", root, False) for label, root in reversed(checkouts.items())]
        print(f"{options.rules} rules on {options.queues:,} queues. CPU per poll, and the ratio to the first line:")
        baseline_ms = 0.0
        for label, root, has_windows in (*runs, ("this version, half with a window", ROOT, True)):
            sizes = options.queues, options.rules, options.ticks
            result = call_in_checkout(root, _measure_evaluation, tempfile.mkdtemp(dir=folder), *sizes, has_windows)
            baseline_ms = baseline_ms or result["mean_ms"]
            print(
                f"  {label:<34} {result['mean_ms']:4.0f} ms ({result['mean_ms'] / baseline_ms:.2f}x); "
                f"first poll {result['first_ms']:.0f} ms; {result['alerts']:,} alerts; {result['memory_mb']} MB",
                flush=True,
            )
        if options.days:
            set_up_django(folder, "WARNING")
            call_command("migrate", verbosity=0)
            _measure_backtest(options.queues, options.days, options.cadence * 1000)


def _create_broker(name: str, queues: int):
    from brokers.metrics.series.metrics import Kind
    from brokers.registry import slots
    from brokers.registry.models import Broker
    from brokers.registry.slots import ObjectName

    broker = Broker.objects.create(name=name, management_url="http://127.0.0.1:9")
    names = [ObjectName(f"vhost-{number % 20}", f"team{number % 50}.queue-{number}") for number in range(queues)]
    slots.assign_object_ids(broker, Kind.QUEUE, names, 1)
    return broker


def _measure_evaluation(folder: str, queues: int, rules: int, polls: int, has_windows: bool) -> dict[str, float]:
    set_up_django(Path(folder), "WARNING")
    call_command("migrate", verbosity=0)
    from brokers.alerts.evaluation.evaluate import evaluate_rules
    from brokers.alerts.models import Alert, Rule
    from brokers.metrics.series import store
    from brokers.metrics.series.codec import Snapshot, Table
    from brokers.metrics.series.metrics import Kind
    from brokers.registry.slots import ObjectIndex

    broker = _create_broker("live", queues)
    Rule.objects.bulk_create(
        [
            Rule(
                name=f"Rule {number}",
                kind="queue",
                measure=MEASURES[number % len(MEASURES)],
                # Half of the rules match all queues, and half match one team's queues.
                object="" if number % 2 else f"team{number % 50}.*",
                above=2_000 + number * 10,
                for_ms=60_000,
                changed_ms=1,
                **({"window_ms": WINDOWS_MS[number // 36 % len(WINDOWS_MS)]} if has_windows and number % 4 < 2 else {}),
            )
            for number in range(rules)
        ]
    )
    chance, start = np.random.default_rng(1), time.time_ns() // 1_000_000 - (EARLIER_POLLS + polls) * EVERY_MS
    ready, counted = chance.exponential(200, queues), np.zeros(queues)
    directory = ObjectIndex(broker.pk)
    directory.refresh()
    took = []
    for poll in range(EARLIER_POLLS + polls):
        ready = np.maximum(ready + chance.normal(0, 30, queues), 0).round()
        counted = counted + chance.poisson(50, queues)
        figures = {"ready": ready, "unacked": ready / 10, "consumers": np.ones(queues), "time_lag": ready / 20}
        figures |= {"published": counted, "acknowledged": counted, "delivered": counted}
        table = Table(np.arange(queues, dtype=np.uint32), figures)
        store.save_snapshot(broker.pk, Snapshot(start + poll * EVERY_MS, {Kind.QUEUE: table}), EVERY_MS)
        if poll >= EARLIER_POLLS:
            began = time.thread_time()
            evaluate_rules(broker.pk, directory)
            took.append((time.thread_time() - began) * 1000)
    return {
        "first_ms": took[0],
        "mean_ms": statistics.mean(took[1:]),
        "alerts": Alert.objects.count(),
        "memory_mb": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1024,
    }


def _measure_backtest(queues: int, days: int, cadence_ms: int) -> None:
    from benchmarks.support.synthetic import SyntheticQueues, generate_snapshots
    from brokers.alerts.backtest import run_backtest
    from brokers.alerts.rules.compiled_rule import compile_rule
    from brokers.alerts.rules.document import RuleDocument, document_to_rule
    from brokers.metrics.series import store, upkeep
    from brokers.registry.slots import ObjectIndex

    broker = _create_broker("past", queues)
    end_ms = time.time_ns() // 1_000_000
    start_ms = end_ms - days * 86_400_000
    single_ms, made = max(start_ms, end_ms - SINGLE_MS), SyntheticQueues(queues)
    for begin_ms, until_ms, every_ms in ((start_ms, single_ms, 60_000), (single_ms, end_ms, cadence_ms)):
        for number, snapshot in enumerate(generate_snapshots(made, begin_ms, until_ms, every_ms)):
            store.save_snapshot(broker.pk, snapshot, every_ms)
            if number % 500 == 499:
                upkeep.maintain_history(broker.pk, seconds=3600)
    while upkeep.maintain_history(broker.pk, seconds=3600):
        pass
    directory = ObjectIndex(broker.pk)
    directory.refresh()
    # Thresholds at which no queue fires, a few fire, and one in twenty fires.
    for above in (1_000_000, 495, 300):
        rule = RuleDocument.model_validate({"name": "Backtest", "measure": "ready", "above": above, "for": "5m"})
        began = time.thread_time()
        found = run_backtest(compile_rule(document_to_rule(rule)), broker, directory, start_ms, end_ms)
        took = time.thread_time() - began
        print(f"  backtest over {days} days, above {above:,}: {took:.1f} s, {len(found):,} firings", flush=True)

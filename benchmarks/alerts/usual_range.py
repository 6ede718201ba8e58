"""Compares usual-range rules with fixed thresholds, by false alerts and detected outages.

Stores simulated traffic as rollups, and evaluates the rules with Warren's backtest, which shares its code with live
evaluation. The first week only provides history.
"""

import argparse
from collections import Counter

import numpy as np

from benchmarks.alerts.seasonal_traffic import SHARES, START, WEEK, Outage, Traffic, simulate
from benchmarks.support.isolation import set_up_django, working_folder

START_MS, MINUTE_MS = round(START.timestamp() * 1000), 60_000
FOUND_WITHIN = 15
RULE_SETS = {
    "Usual range, ready-made rules: publish rate below 10%, consumer lag above 10×": (
        {"measure": "publish_rate", "usual": True, "below": 0.1, "for": "10m", "clear": 0.5},
        {"measure": "time_lag", "usual": True, "above": 10, "for": "2m", "clear": 2},
    ),
    "Fixed: no publishes for 10 min, lag above 5 min for 5 min": (
        {"measure": "publish_rate", "below": 0.001, "for": "10m"},
        {"measure": "time_lag", "above": 300, "for": "5m"},
    ),
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    for name, default in (("queues", 256), ("weeks", 8), ("seed", 4)):
        parser.add_argument(f"--{name}", type=int, default=default)


def run(options: argparse.Namespace) -> None:
    traffic = simulate(options.queues, options.weeks, options.seed)
    with working_folder("warren-bench-") as folder:
        set_up_django(folder, "WARNING")
        broker = _store_traffic(traffic)
        results: dict[str, list] = {}
        for title, rules in RULE_SETS.items():
            for rule in rules:
                if str(rule) not in results:
                    results[str(rule)] = _backtest_rule(broker, rule, options.weeks)
            _print_report(title, traffic, [alert for rule in rules for alert in results[str(rule)]], options.weeks)


def _store_traffic(traffic: Traffic):
    from django.core.management import call_command

    from brokers.metrics.series.levels import Level
    from brokers.metrics.series.metrics import Kind
    from brokers.registry import slots
    from brokers.registry.models import Broker
    from tests.support.synthetic_history import write_synthetic_history

    call_command("migrate", verbosity=0)
    broker = Broker.objects.create(name="simulated", management_url="http://127.0.0.1:9")
    count = len(traffic.patterns)
    slots.assign_object_ids(
        broker, Kind.QUEUE, [slots.ObjectName("/", f"queue-{number:05}") for number in range(count)], 1
    )
    rows = np.arange(count, dtype=np.uint32)
    write_synthetic_history(broker.pk, Kind.QUEUE, rows, Level.MINUTE, START_MS, traffic.metrics)
    coarse = {name: values.reshape(count, -1, 10).mean(axis=2) for name, values in traffic.metrics.items()}
    write_synthetic_history(broker.pk, Kind.QUEUE, rows, Level.TEN_MINUTES, START_MS, coarse)
    return broker


def _backtest_rule(broker, fields: dict, weeks: int) -> list[tuple[int, float, str]]:
    """Return the queue, the minute and the metric of each alert."""
    from brokers.alerts.backtest import run_backtest
    from brokers.alerts.rules.compiled_rule import compile_rule
    from brokers.alerts.rules.document import RuleDocument, document_to_rule
    from brokers.registry.slots import ObjectIndex

    directory = ObjectIndex(broker.pk)
    directory.refresh()
    rule = compile_rule(document_to_rule(RuleDocument.model_validate({"name": "Simulated", **fields})))
    episodes = run_backtest(rule, broker, directory, START_MS + WEEK * MINUTE_MS, START_MS + weeks * WEEK * MINUTE_MS)
    return [(episode.slot, (episode.fired_ms - START_MS) / MINUTE_MS, fields["measure"]) for episode in episodes]


def _print_report(title: str, traffic: Traffic, alerts: list[tuple[int, float, str]], weeks: int) -> None:
    by_queue: dict[int, list[Outage]] = {}
    for outage in traffic.outages:
        by_queue.setdefault(outage.queue, []).append(outage)
    found, false = set(), Counter()
    for queue, minute, metric in alerts:
        # A backlog takes a while to drain after its outage.
        causes = [outage for outage in by_queue.get(queue, ()) if outage.start <= minute <= outage.end + 30]
        found.update(outage for outage in causes if minute <= outage.start + FOUND_WITHIN)
        if not causes:
            false[traffic.patterns[queue], metric] += 1
    rate = false.total() / len(traffic.patterns) / (weeks - 1) * 100
    print(f"{title}\n  {rate:,.2f} false alerts per 100 queues per week ({false.total():,})")
    print(
        f"  {len(found) / len(traffic.outages):.1%} of {len(traffic.outages)} outages found in {FOUND_WITHIN} minutes"
    )
    for pattern in SHARES:
        planted = [outage for outage in traffic.outages if traffic.patterns[outage.queue] == pattern]
        wrong = {metric: count for (of, metric), count in false.items() if of == pattern}
        print(f"    {pattern}: found {len(found.intersection(planted))} of {len(planted)}, false {wrong}", flush=True)

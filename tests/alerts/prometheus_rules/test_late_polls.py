"""An imported `delta()` rule fires for the same dead letters as the original, even if Warren's polls are late."""

import json
from itertools import accumulate, cycle, takewhile

import pytest

from benchmarks.support.prometheus import Prometheus
from brokers.alerts.evaluation.evaluate import evaluate_rules
from brokers.alerts.files.import_file import prepare_import
from brokers.alerts.files.rule_import import import_rules
from brokers.alerts.models import Alert
from tests.alerts.histories import EVERY_MS, START, declare, poll
from tests.support.builders import make_broker

pytestmark = [pytest.mark.gate, pytest.mark.django_db]
END_S = 1500
# The second in which each queue gets its only dead letter. The queue "quiet" gets none.
ARRIVALS = {f"dlq.{second}": second for second in range(402, 700, 20)} | {"quiet": END_S + 1}
RULES = {f"Delta{span}": f"delta(rabbitmq_queue_messages[{span}]) >= 1" for span in ("1m", "5m")}
EXPECTED = {(rule, queue) for rule in RULES for queue in ARRIVALS if queue != "quiet"}
# The seconds between polls, which repeat.
INTERVALS = {"on time": [15], "late": [45, 25, 50, 10], "one gap": [20] * 20 + [300], "gaps": [10, 90, 20, 200, 130]}


def count_messages(second):
    return [7 + (second >= arrival) for arrival in ARRIVALS.values()]


@pytest.mark.parametrize("intervals", INTERVALS.values(), ids=INTERVALS)
def test_imported_rule_fires_once_for_each_dead_letter(intervals):
    broker = make_broker()
    declare(broker, list(ARRIVALS))
    group = {"name": "all", "rules": [{"alert": name, "expr": text} for name, text in RULES.items()]}
    import_rules(prepare_import(json.dumps({"groups": [group]}).encode()).documents, "ada")
    for second in takewhile(END_S.__ge__, accumulate(cycle(intervals), initial=0)):
        poll(broker, second * 1000 // EVERY_MS, ready=count_messages(second), unacked=[0] * len(ARRIVALS))
        evaluate_rules(broker.id)
    fired = Alert.objects.exclude(fired_ms=None)
    assert sorted(fired.values_list("rule__name", "object")) == sorted(EXPECTED)
    assert not fired.filter(ended_ms=None).exists()


@pytest.mark.slow
def test_real_prometheus_fires_for_the_same_dead_letters(prometheus_programs, tmp_path):
    start_s = START // 1000
    lines = [
        f'rabbitmq_queue_messages{{queue="{queue}"}} {count_messages(second)[row]} {start_s + second}\n'
        for row, queue in enumerate(ARRIVALS)
        for second in range(0, END_S, 15)
    ]
    (tmp_path / "samples").write_text("".join([*lines, "# EOF\n"]))
    prometheus = Prometheus(prometheus_programs, tmp_path)
    prometheus.backfill(tmp_path / "samples", "2h")
    try:
        prometheus.start()
        period = {"start": start_s, "end": start_s + END_S, "step": 15}
        results = {rule: prometheus.get("query_range", query=text, **period)["result"] for rule, text in RULES.items()}
    finally:
        prometheus.stop()
    assert {(rule, one["metric"]["queue"]) for rule, series in results.items() for one in series} == EXPECTED

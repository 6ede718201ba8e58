"""Tests for converting single rules. In the tables, `R_` stands for `rabbitmq_` and `READY` for the ready messages."""

import itertools
import json
import re
from fnmatch import fnmatchcase

from brokers.alerts.compiled_rule import is_alertable_metric
from brokers.alerts.document import document_to_rule, dump_rule_document
from brokers.alerts.import_file import read_import_file
from brokers.alerts.prometheus.convert import convert_rules
from brokers.alerts.prometheus.equivalents import BUILT_IN_RULES
from brokers.alerts.prometheus.globs import convert_regex
from brokers.alerts.prometheus.metrics import HEAD_TIMESTAMP, METRICS
from brokers.alerts.prometheus.sources import SourceRule
from brokers.alerts.rules_file import dump_rules, read_rules
from brokers.alerts.templates import TEMPLATES
from tests.support.cases import all_cases


def expand(expression):
    return expression.replace("READY", "R_queue_messages_ready").replace("R_", "rabbitmq_")


def convert(expression):
    return convert_rules([SourceRule("A", 1, expand(expression), {"for": "2m"})])[0]


@all_cases(
    ("expression", "expected", "difference"),
    [
        ('R_queue_consumers{queue="emails"} == 0', "consumers emails <1 2m", ""),
        ('2 * 5 <= READY{queue="a*"} # comment', "ready a[*] >9 2m", ""),
        (r"READY{queue=~`.+\.dlq`} != 0", "ready ?*.dlq >0 2m", ""),
        ("READY > 5", "ready * >5 2m", "aggregated"),
        ('READY{job="{{ include "name" . }}"} > 5', "ready * >5 2m", "Dropped job="),
        (
            'READY * on(instance) group_left R_identity_info{R_cluster="a"} > 5',
            "ready * >5 2m",
            "Dropped rabbitmq_cluster",
        ),
        ("sum by (vhost) (READY) > 5", "ready vhost >5 2m", "excludes streams"),
        ("sum by (instance) (READY) > 5", "ready broker >5 2m", "for each node"),
        ("max(READY) > 5", "ready * >5 2m", "one alert for each queue"),
        ("100 - R_fd_used / R_fd_available * 100 < 7", "fd_share node >0.93 2m", ""),
        ("R_fd_used / R_fd_available > 0.5 and R_fd_available > 0", "fd_share node >0.5 2m", ""),
        ("0.8 * R_node_mem_limit <= R_node_mem_used", "memory_share node >0.8 2m", "exactly at"),
        ('R_running{node="rabbit@a"} != 1', "running node rabbit@a <1 2m", ""),
        ("R_uptime < 60000", "uptime node <60 2m", ""),
        ("R_up == 0", "staleness broker >120", "not the exporter"),
        ("time() - R_queue_head_message_timestamp > 60", "time_lag * >60 2m", "without a timestamp"),
        ("READY > 0 and R_queue_consumers == 0", "consumer_state stopped 2m", "dead-letter"),
        ("increase(R_queue_messages_ack_total[5m]) > 600", "ack_rate >2 2m", "not 5m"),
        ("increase(R_queue_messages_ack_total[1h]) < 1", "ack_rate <0.001 1h2m", "added to"),
        ("rate(R_queue_messages_ack_total[1h]) == 0", "ack_rate <0.001 1h2m", "added to"),
        ("increase(R_channel_messages_unroutable_dropped_total[5m]) >= 1", "drop_rate broker >0", "at once"),
        ("min_over_time(READY[5m]) > 5", "ready * >5 7m", "added to"),
        ("avg_over_time(READY[5m]) > 5", "ready * >5 2m", "current value"),
        ("delta(R_queue_messages[10m]) > 0", "growth >0", "at once"),
        ("increase(R_queue_messages_ack_total[2m]) > 0", "ack_rate >0", "at once"),
        ("increase(R_queue_messages_ack_total[1m]) > 0", "ack_rate >0 2m", "but not this rule"),
        ("delta(R_queue_messages[10m]) > 500", "growth >50 2m", "not 10m"),
        ("predict_linear(R_node_disk_free[6h], 3600) < R_node_disk_free_limit", "disk_margin node <1 1h 2m", "not 6h"),
    ],
)
def test_threshold_is_converted_and_differences_are_noted(expression, expected, difference):
    result = convert(expression)
    assert not result.reason
    [rule] = result.rules
    fields = {
        name: value
        for name, value in dump_rule_document(rule).items()
        if name not in {"name", "note", "mute_recurring"}
    }
    assert (
        " ".join({"above": ">", "below": "<"}.get(name, "") + str(value) for name, value in fields.items()) == expected
    )
    assert difference in " ".join(result.differences) if difference else not result.differences
    assert dump_rule_document(read_rules(dump_rules([document_to_rule(rule)]).encode())[0]) == dump_rule_document(rule)


@all_cases(
    ("expression", "reason"),
    [
        ('READY{queue!~"a.*"} > 1', "can't exclude"),
        ('READY{queue=~"a[0-9]+"} > 1', "No name pattern"),
        ('READY{queue=~"(?i)a"} > 1', "No name pattern"),
        ('READY{queue=~"' + "(a|b)" * 30 + '"} > 1', "more than 20"),
        ('READY{queue=""} > 1', "empty name"),
        ('READY{queue=~"a.*", queue=~".*b"} > 1', "several matchers"),
        ('READY{queue="a" or queue="b"} > 1', "between label matchers"),
        ('READY{durable="true"} > 1', "can't filter"),
        ('READY{queue_name="a"} > 1', "can't filter"),
        ('READY{queue="{{ .Values.queue }}"} > 1', "helm template"),
        ('sum(READY{queue=~"a.*"}) > 1', "can't add up"),
        ("sum by (policy) (READY) > 1", "can't group"),
        ("sum(READY + 1) > 1", "no such total"),
        ("min(READY) > 1", "all objects"),
        ("avg(READY) > 1", "no average"),
        ("READY == 5", "Replace =="),
        ("READY > bool 5", "Remove `bool`"),
        ("READY offset 1h > 5", "offset"),
        ("READY > 1 / 0", "finite"),
        ("READY * 0 > 1", "by zero"),
        ("READY > 1 < 5", "not a comparison"),
        ("READY > 1 or node_load1 > 1", "doesn't collect node_load1"),
        ("READY > 9 and R_queue_consumers == 0", "“Backlog without consumers”"),
        ("READY > 0 and on() R_queue_consumers == 0", "one condition"),
        ('up{job="rabbitmq"} == 0', "“Node down”"),
        ("rate(READY[5m]) > 1", "not a counter"),
        ("R_connections_opened_total > 1", "is a counter"),
        ("increase(R_connections_opened_total[1h]) > 5", "5 events in 1h"),
        ("R_partitions > 1", "0 or 1"),
        ("R_queue_message_ready > 1", "Did you mean rabbitmq_queue_messages_ready"),
        ("1 < sum(deriv(READY[1m] offset 1h))", "offset"),
        ("READY > 1 or READY @ 5 > 1", "offset"),
        ("deriv(READY[1e30]) > 1", "Can't parse"),
        ("READY offset 9999999y > 1", "Can't parse"),
        ("READY >", "Can't parse"),
        ("(" * 4000 + "a" + ")" * 4000, "more than 150 operators"),
        ("a+" * 4000 + "a", "more than 150 operators"),
        ("a or " * 1900 + "a", "more than 150 operators"),
        ("-" * 100_000 + "a", "longer than"),
    ],
)
def test_rule_with_another_meaning_is_not_converted(expression, reason):
    result = convert(expression)
    assert not result.rules
    assert reason in f"{result.reason} {result.equivalent}"


@all_cases(
    "regex", ["a.*", "^a.b$|^1$", r"(a|b)\..+", r"a?\d", "[^a-b].*?", r"\*[.a-]", "(?:a(b|1))?a", r"\w\[", "a.?"]
)
def test_globs_match_the_same_names_as_the_regex(regex):
    globs = convert_regex(regex)
    names = ["".join(chars) for length in (1, 2, 3) for chars in itertools.product("ab1.*[-", repeat=length)]
    matched = [name for name in names if any(fnmatchcase(name, glob) for glob in globs)]
    assert matched == [name for name in names if re.fullmatch(regex, name)] != []


def test_tables_name_existing_metrics_and_rules():
    assert {item.measure for item in METRICS.values() if not is_alertable_metric(item.kind, item.measure)} == {
        HEAD_TIMESTAMP
    }
    assert set(BUILT_IN_RULES.values()) <= {template.document.name for template in TEMPLATES}


def test_annotations_become_the_note_and_dropped_fields_are_listed():
    rule = {
        "alert": "A",
        "expr": "rabbitmq_running == 0",
        "keep_firing_for": "9m",
        "labels": {"severity": "page", "team": "shop"},
        "annotations": {"runbook_url": "https://wiki.example.org/a", "summary": "🔥 {{ $labels.node }} is down"},
    }
    [result] = read_import_file(json.dumps(rule).encode()).conversions
    assert result.rules[0].note == "🔥 [node] is down\nhttps://wiki.example.org/a\nImported from Prometheus."
    assert [text.split(".")[0] for text in result.differences] == [
        'The severity "page" became critical',
        "Dropped labels: team",
        "Ignored `keep_firing_for: 9m`",
    ]


def test_same_named_rules_get_distinct_names():
    levels = enumerate(("warning", "critical", "critical"))
    sources = [SourceRule("A", 1, expand(f"READY > {level}"), labels={"severity": name}) for level, name in levels]
    assert [item.rules[0].name for item in convert_rules(sources)] == ["A (warning)", "A (critical)", "A (critical) 2"]
    assert [rule.name for rule in convert('READY{queue=~"a|b"} > 1').rules] == ["A (a)", "A (b)"]

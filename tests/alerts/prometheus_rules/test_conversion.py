"""Tests for converting single rules. In the tables, `R_` stands for `rabbitmq_` and `READY` for the ready messages."""

import itertools
import json
import re
from fnmatch import fnmatchcase

from brokers.alerts.files.import_file import read_import_file
from brokers.alerts.files.prometheus.convert import convert_rules
from brokers.alerts.files.prometheus.equivalents import BUILT_IN_RULES
from brokers.alerts.files.prometheus.globs import convert_regex
from brokers.alerts.files.prometheus.metrics import FD_ALARM, HEAD_TIMESTAMP, METRICS
from brokers.alerts.files.prometheus.sources import SourceRule
from brokers.alerts.files.rules_file import dump_rules, read_rules
from brokers.alerts.rules.built_in import TEMPLATES
from brokers.alerts.rules.compiled_rule import is_alertable_metric
from brokers.alerts.rules.document import document_to_rule, dump_rule_document
from tests.support.cases import all_cases


def expand(expression):
    return expression.replace("READY", "R_queue_messages_ready").replace("R_", "rabbitmq_")


def convert(expression):
    return convert_rules([SourceRule("A", 1, expand(expression), {"for": "2m"})])[0]


def summarize(rule):
    """Return the fields that differ from those of a plain imported rule, in one line."""
    plain = {"mute_recurring": False, "resolve_after": "0s", "on_missing": "resolve"}
    formats = {
        "above": ">{}",
        "below": "<{}",
        "window": "avg {}",
        "exclude": "not {}",
        "sum": "sum",
        "resolve_after": "keep {}",
    }
    return " ".join(
        formats.get(name, "{}").format(",".join(value) if isinstance(value, list) else value)
        for name, value in dump_rule_document(rule).items()
        if name not in {"name", "note"} and (name, value) not in plain.items()
    )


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
        ("sum by (instance) (READY) > 5", "ready * sum >5 2m", "for each node"),
        ("max(READY) > 5", "ready * >5 2m", "one alert for each queue"),
        ("100 - R_fd_used / R_fd_available * 100 < 7", "fd_share node >0.93 2m", ""),
        ("R_fd_used / R_fd_available > 0.5 and R_fd_available > 0", "fd_share node >0.5 2m", ""),
        ("0.8 * R_node_mem_limit <= R_node_mem_used", "memory_share node >0.8 2m", "exactly at"),
        ('R_running{node="rabbit@a"} != 1', "running node rabbit@a <1 2m", ""),
        ("R_uptime < 60000", "uptime node <60 2m", ""),
        ("R_up == 0", "staleness broker >110", "respond to Warren"),
        ("time() - R_queue_head_message_timestamp > 60", "time_lag * >60 2m", "without a timestamp"),
        ("READY > 0 and R_queue_consumers == 0", "consumer_state stopped 2m", "dead-letter"),
        ('READY{queue=~"a|b.*", queue!~"b1|.*2"} > 5', "ready a,b* not b1,*2 >5 2m", ""),
        ('READY{queue!="a*"} > 5', "ready * not a[*] >5 2m", ""),
        ('READY{queue="a", vhost=~"x|y"} > 5', "ready x a >5 2m | ready y a >5 2m", "Split into 2"),
        ('READY{queue="a", customer="b"} > 5', "ready a >5 2m", "Dropped customer="),
        ('sum by (vhost) (R_queue_consumers{vhost!="x"}) == 0', "consumers vhost not x <1 2m", "each cluster"),
        ('sum by (vhost) (READY{vhost="x", queue=~"a.*"}) > 5', "ready x a* sum >5 2m", "each cluster"),
        ('sum(READY{queue!~"a.*"}) > 5', "ready * not a* sum >5 2m", "each cluster"),
        ("sum(R_queue_consumers) > 5", "consumers broker >5 2m", "each cluster"),
        ("sum(R_node_mem_used) / sum(R_node_mem_limit) > 0.5", "memory_share node sum >0.5 2m", "each cluster"),
        ('sum(R_running{node=~".*@a.*"}) < 2', "running node *@a* sum <2 2m", "each cluster"),
        ("R_node_fd_used / (R_node_fd_total > 0) > 0.5", "fd_share node >0.5 2m", ""),
        ("R_alarms_file_descriptor_limit == 1", "fd_share node >0.9 2m", "no such alarm"),
        ("erlang_vm_dist_node_state != 3", "running node <1 2m", "even a stopped one"),
        ('up{job="rabbitmq"} == 0', "running node <1 2m | staleness broker >110", "respond to Warren"),
        ('up{job="rmq"} < 1 or absent(up{job="rmq"})', "running node <1 2m | staleness broker >110", "Split into 2"),
        ('count(up{job="rabbitmq"} == 1) < 3', "nodes_running broker <3 2m", "Dropped job="),
        ("absent_over_time(R_build_info[1m])", "staleness broker >170", "respond to Warren"),
        ('absent(READY{queue="a"})', "ready a <0 2m fire", "never existed"),
        ('absent(READY{queue=~"a|b"})', "ready a,b <0 2m fire", "only if all are missing"),
        ('R_queue_consumers{queue="a"} < 1 or absent(READY{queue="a"})', "consumers a <1 2m fire", "broker is down"),
        ('READY{queue="a"} > 1 or absent(READY{queue="b"})', "ready a >1 2m | ready b <0 2m fire", "Split into 2"),
        ('(sum(R_queue_consumers{queue=~"a.*"}) or vector(0)) < 1', "consumers a* sum <1 2m fire", "is gone"),
        ('(sum(R_queue_consumers{queue=~"a.*"}) or vector(0)) > 1', "consumers a* sum >1 2m", "each cluster"),
        ("(R_queue_consumers == 0) + READY > 0", "consumer_state stopped 2m", "dead-letter"),
        ("rate(R_queue_messages_ack_total[5m]) < 1", "ack_rate avg 5m <1 2m", ""),
        ('rate(R_channel_messages_acked_total{queue=~"a|b"}[5m]) < 1', "ack_rate a,b avg 5m <1 2m", "idle queue"),
        ("sum(rate(R_channel_messages_delivered_total[5m])) < 10", "deliver_rate broker avg 5m <10 2m", "each cluster"),
        (
            'sum(rate(R_channel_messages_acked_total{queue=~"a.*"}[5m])) < 1',
            "ack_rate a* sum avg 5m <1 2m",
            "idle queue",
        ),
        ("rate(R_channel_messages_delivered_total[5m]) > 10", "deliver_rate avg 5m >10 2m", "each queue"),
        ("irate(R_queue_messages_ack_total[5m]) < 1", "ack_rate <1 2m", ""),
        ("increase(R_queue_messages_ack_total[5m]) > 600", "ack_rate avg 5m >2 2m", ""),
        ("increase(R_queue_messages_ack_total[5m]) > 0", "ack_rate avg 5m >0 2m", ""),
        ("increase(R_queue_messages_ack_total[100s]) > 3", "ack_rate avg 1m40s >0.025 2m", ""),
        ("increase(R_queue_messages_ack_total[100s]) < 1", "ack_rate avg 1m40s <0.005 2m", ""),
        ("rate(R_queue_messages_ack_total[1h]) == 0", "ack_rate avg 1h <0.000139 2m", ""),
        ("increase(R_channel_messages_unroutable_dropped_total[1m]) > 0", "drop_rate broker avg 1m >0 2m", "total"),
        (
            "rate(R_connections_closed_total[5m]) + rate(R_connections_opened_total[5m]) > 10",
            "connection_churn broker avg 5m >10 2m",
            "total",
        ),
        ('avg_over_time(READY{queue="a"}[5m]) > 0.5', "ready a avg 5m >0.5 2m", ""),
        ('min_over_time(READY{queue="a"}[5m]) > 5', "ready a >5 7m", ""),
        ("max_over_time(READY[5m]) > 5", "ready * >5 keep 5m", "fires at once"),
        ("max_over_time(READY[1m]) > 5", "ready * >5 2m keep 1m", "must last"),
        ('deriv(R_queue_messages{queue="a"}[1m]) > 1', "growth a >60 2m", ""),
        ("delta(R_queue_messages[10m]) > 500", "growth avg 10m >50 2m", "a minute later"),
        ("delta(R_queue_messages[5m]) >= 1", "growth avg 5m >0 2m", "a minute later"),
        ("delta(R_queue_messages[5m]) >= 3", "growth avg 5m >0.5 2m", "a minute later"),
        ("delta(R_queue_messages[5m]) <= -3", "growth avg 5m <-0.5 2m", "a minute later"),
        ("READY - READY offset 10m > 500", "growth avg 10m >50 2m", "includes unacked"),
        ("avg_over_time(READY[5m]) - avg_over_time(READY[5m] offset 2m) > 8", "growth avg 5m >4 2m", "a minute later"),
        ("READY > 0 and increase(READY[5m]) > 0", "growth avg 5m >0 2m", "counter reset"),
        (
            "predict_linear(R_node_disk_free[1h], 60) < 9 and count_over_time(R_node_disk_free[1h] offset 1h) > 0",
            "disk_free node <9 1m 2m",
            "enough history",
        ),
        ("predict_linear(R_node_disk_free[6h], 3600) < R_node_disk_free_limit", "disk_margin node <1 1h 2m", "not 6h"),
    ],
)
def test_threshold_is_converted_and_differences_are_noted(expression, expected, difference):
    result = convert(expression)
    assert not result.reason
    assert " | ".join(map(summarize, result.rules)) == expected
    assert difference in " ".join(result.differences) if difference else not result.differences
    exported = read_rules(dump_rules(list(map(document_to_rule, result.rules))).encode())
    assert {rule.name: summarize(rule) for rule in exported} == {rule.name: summarize(rule) for rule in result.rules}


@all_cases(
    ("expression", "reason"),
    [
        ('READY{vhost!~"a.*"} > 1', "can't exclude vhosts"),
        ('READY{vhost=~"' + "(a|b)" * 5 + '"} > 1', "more than 20 rules"),
        ('READY{queue=~"a[0-9]+"} > 1', "No name pattern"),
        ('READY{queue=~"(?i)a"} > 1', "No name pattern"),
        ('READY{queue=~"' + "(a|b)" * 30 + '"} > 1', "more than 200"),
        ('READY{queue=""} > 1', "empty name"),
        ('READY{queue=~"a.*", queue=~".*b"} > 1', "must all match"),
        ('READY{queue="a" or queue="b"} > 1', "between label matchers"),
        ('READY{durable="true"} > 1', "can't filter"),
        ('READY{queue_name="a"} > 1', "can't filter"),
        ('READY{queue="{{ .Values.queue }}"} > 1', "helm template"),
        ('sum by (vhost) (READY{queue=~"a.*"}) > 1', "can't add up"),
        ('sum(READY{vhost=~"a|b"}) > 1', "only one vhost"),
        ("sum(R_fd_used / R_fd_total) > 0.5", "no such total"),
        ("sum(R_fd_used) / R_fd_total > 0.5", "different objects"),
        ('sum(READY{queue="a"}) + sum(R_queue_messages_unacked) > 5', "different objects"),
        ('absent(READY{vhost="a"})', "by name or pattern"),
        ('absent(READY{queue="a"} > 5)', "only for a metric"),
        ('(READY{queue="a"} or vector(0)) < 1', "not a comparison"),
        ("rate(R_channel_messages_delivered_total[5m]) < 10", "every idle queue"),
        ("rate(R_channel_messages_delivered_total[5m]) >= 0", "every idle queue"),
        ('rate(R_detailed_queue_messages_published_total{queue=~"a.*"}[5m]) == 0', "every idle queue"),
        ("min(rate(R_queue_messages_acked_total[5m])) < 1", "every idle queue"),
        ("sum by (queue) (increase(R_channel_messages_acked_total[5m])) < 1", "every idle queue"),
        ("sum by (vhost) (rate(R_channel_messages_acked_total[5m])) < 1", "every idle vhost"),
        ("rate(R_exchange_messages_published_in_total[5m]) < 1", "every idle exchange"),
        ("time() - R_queue_head_message_timestamp < 5", "every idle queue"),
        ("READY < 0", "never negative"),
        ('READY{queue="a"} - READY{queue="b"} offset 1m > 5', "no metric that combines"),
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
        ('up{job=~"rabbitmq|redis"} == 0', "“Node down”"),
        ('up{job!="rabbitmq"} == 0', "only for RabbitMQ's targets"),
        ("up == 0", "only for RabbitMQ's targets"),
        ("rate(R_queue_consumers[5m]) > 1", "not a counter"),
        ("rate(READY[5m]) < 1", "Use deriv()"),
        ("R_connections_opened_total > 1", "is a counter"),
        ("increase(R_connections_opened_total[2d]) > 5", "at most 1 day"),
        ("R_partitions > 1", "0 or 1"),
        ("R_queue_message_ready > 1", "Did you mean rabbitmq_queue_messages_ready"),
        ("1 < sum(deriv(READY[1m] offset 1h))", "offset"),
        ("READY > 1 or READY @ 5 > 1", "offset"),
        ('READY{queue="a" > 1', "Write label matchers like"),
        ("READY{queue=a} > 1", "Put quotes around label values"),
        ("(READY > 1", "parentheses don't match"),
        ("deriv(READY) > 1", "requires a range"),
        ("derive(READY[5m]) > 1", "no function derive()"),
        ("deriv(READY[1e30]) > 1", "Invalid PromQL"),
        ("READY offset 9999999y > 1", "Invalid PromQL"),
        ("READY >", "Invalid PromQL"),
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
        FD_ALARM,
        HEAD_TIMESTAMP,
    }
    assert set(BUILT_IN_RULES.values()) <= {template.document.name for template in TEMPLATES}


def test_annotations_become_the_note_and_dropped_fields_are_listed():
    rule = {
        "alert": "A",
        "expr": "rabbitmq_running == 0",
        "keep_firing_for": "9m",
        "labels": {"severity": "page", "team": "shop", "owner": "{{ $labels.owner }}", "a-b": "c", "kind": "x"},
        "limit": 5,
        "annotations": {"runbook_url": "https://wiki.example.org/a", "summary": "🔥 {{ $labels.node }} is down"},
    }
    [result] = read_import_file(json.dumps(rule).encode()).conversions
    assert result.rules[0].note == "🔥 [node] is down\nhttps://wiki.example.org/a\nImported from Prometheus."
    assert [text.split(".")[0] for text in result.differences] == [
        'The severity "page" became critical',
        "Dropped labels: a-b, owner",
        "Alertmanager gets Warren's own value for these labels: kind",
        "Ignored `limit: 5`",
    ]
    assert (result.rules[0].labels, result.rules[0].resolve_after) == ({"kind": "x", "team": "shop"}, 540_000)


def test_same_named_rules_get_distinct_names():
    levels = enumerate(("warning", "critical", "critical"))
    sources = [SourceRule("A", 1, expand(f"READY > {level}"), labels={"severity": name}) for level, name in levels]
    assert [item.rules[0].name for item in convert_rules(sources)] == ["A (warning)", "A (critical)", "A (critical) 2"]
    assert [rule.name for rule in convert('READY{vhost=~"a|b"} > 1').rules] == ["A (a)", "A (b)"]

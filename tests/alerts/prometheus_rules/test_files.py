"""Tests for finding Prometheus rules in the files that teams keep them in."""

import json
from textwrap import indent

import pytest
import yaml

from brokers.alerts.files.import_file import read_import_file
from brokers.alerts.files.rules_file import RulesFileError
from tests.support.cases import all_cases

RULES = """\
- alert: InvoiceBacklog
  expr: rabbitmq_queue_messages_ready{vhost="shop", queue=~"invoices.*"} > 500
  for: 3m
  labels: {severity: critical}
"""
FILE = f"groups:\n- name: messaging\n  rules:\n{indent(RULES, '  ')}"
GROUPS, [RULE] = yaml.safe_load(FILE), yaml.safe_load(RULES)
RESOURCE = {
    "kind": "PrometheusRule",
    "metadata": {"annotations": {"last-applied": FILE.replace("500", "5")}},
    "spec": GROUPS,
}
CONFIG_MAP = f"kind: ConfigMap\ndata:\n  rules.yml: |\n{indent(FILE, '    ')}"


@all_cases(
    "content",
    [
        FILE,
        RULES,
        RULE,
        RESOURCE,
        CONFIG_MAP,
        FILE.replace("\n", "\r\n").encode("utf-16"),
        FILE.replace(": ", ":\u00a0", 4),
        json.dumps(GROUPS, indent="\t"),
        f"---\nkind: Service\n---\n---\n{yaml.dump(RESOURCE)}",
        f"{{% raw %}}\n{FILE}{{% endraw %}}\n",
        {"kind": "List", "items": [RESOURCE | {"kind": "VMRule"}]},
        {"additionalPrometheusRulesMap": {"rabbitmq": GROUPS}},
        {"metrics": {"prometheusRule": {"enabled": True, "rules": [RULE]}}},
        {"serverFiles": {"alerting_rules.yml": GROUPS}},
        {"namespace": "shop", **GROUPS},
        {"shop": GROUPS["groups"]},
        {"groups": [{"labels": RULE["labels"], "rules": [RULE | {"labels": {}}]}]},
        "x: &x {for: 3m, expr: up}\nrules:\n" + RULES.replace("for: 3m", "<<: *x"),
        {
            "data": {
                "groups": [
                    {
                        "limit": 0,
                        "rules": [
                            {
                                "type": "alerting",
                                "name": "InvoiceBacklog",
                                "query": RULE["expr"],
                                "duration": 180,
                                "keepFiringFor": 0,
                                "labels": RULE["labels"],
                                "health": "ok",
                            }
                        ],
                    }
                ]
            }
        },
    ],
)
def test_every_container_gives_the_same_rule(content):
    content = yaml.dump(content) if isinstance(content, dict) else content
    [result] = read_import_file(content if isinstance(content, bytes) else content.encode()).conversions
    [rule] = result.rules
    assert (rule.name, rule.vhost, *rule.selection.include, rule.above) == ("InvoiceBacklog", "shop", "invoices*", 500)
    assert (rule.for_, rule.severity, result.differences) == (180_000, "critical", ())


@all_cases(
    ("text", "message"),
    [
        (f"{{{{- if .Values.enabled }}}}\n{FILE}{{{{- end }}}}", "helm template"),
        (FILE.replace("3m", "{{ .Values.wait }}"), "helm template"),
        (FILE.replace("3m", "soon"), "for: Enter a duration"),
        (FILE.replace("3m", "[3m]"), "for: Enter a duration"),
        (FILE.replace("3m", "*wait"), "line 6, column 10: put quotes around text that begins with"),
        (FILE + FILE, 'line 8, column 1: duplicate key "groups"'),
        (CONFIG_MAP.replace("3m", "[3m"), "embedded at line 3: Invalid YAML"),
        ("groups: []", "has no alert rules"),
        ("groups:\n- rules:\n  - {title: Lag, condition: C, data: []}", "Line 3: Lag: This is a Grafana-managed rule"),
        (f"{RULES}- {{name: x, measure: ready, above: 1}}", "both Warren and Prometheus"),
        (f"- name: x\n  measure: redy\n  above: 1\n  note: |\n{indent(RULES, '    ')}", "Did you mean ready"),
        ("groups: &a [*a]", "nested too deeply"),
        ("groups:\n- &a0 [x]\n" + "".join(f"- &a{n + 1} [*a{n}, *a{n}]\n" for n in range(40)), "too much data"),
    ],
)
def test_unusable_file_gets_a_clear_error(text, message):
    with pytest.raises(RulesFileError, match=message):
        read_import_file(text.encode())


def test_every_rule_is_listed_with_its_line():
    more = f"- {{record: 'a:b', expr: up}}\n- {{alert: Typo, exp: up}}\n{RULES}"
    results = read_import_file((CONFIG_MAP + indent(more, " " * 6)).encode()).conversions
    assert [(item.line, item.reason) for item in results] == [
        (7, ""),
        (11, "This is a recording rule, not an alert."),
        (12, "A rule requires both `alert` and `expr`."),
        (13, "The result duplicates the rule at line 7."),
    ]

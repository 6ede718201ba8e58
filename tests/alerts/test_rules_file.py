"""Tests for reading, validating and applying rule files."""

import codecs
from pathlib import Path

import pytest
from django.core.management import CommandError, call_command

from brokers.alerts.files import rule_import, rules_file
from brokers.alerts.files.import_file import read_import_file
from brokers.alerts.files.rules_file import RulesFileError, dump_rules, read_rules
from brokers.alerts.models import Alert, Channel, Rule
from brokers.alerts.rules.built_in import TEMPLATES
from brokers.alerts.rules.document import document_to_rule, rule_to_document
from brokers.alerts.rules.warnings import list_rule_warnings
from tests.alerts.rows import make_rule
from tests.support.cases import all_cases

FILE = """
- name: Orders wait
  measure: time_lag
  kind: queue
  vhost: shop
  object: "orders.*"
  above: 300
  for: 5m
  clear: 60
  severity: warning
  notify: [on-call]
- name: Nobody consumes
  measure: consumer_state
  is: [stopped, stalled]
  for: 1h30m
"""


@all_cases(
    "saved",
    [
        FILE.encode(),
        codecs.BOM_UTF8 + FILE.encode(),
        FILE.encode("utf-16"),
        FILE.strip().encode("utf-16-le"),
        FILE.replace("\n", "\r\n").encode(),
        # As it is pasted from a web page, with no-break spaces.
        FILE.replace("  ", "\u00a0\u00a0").replace("- ", "-\u00a0").replace("measure: ", "measure:\u00a0").encode(),
        FILE.replace("name:", "Name:").replace("severity: warning", "Severity: WARNING").encode(),
    ],
)
def test_rules_file_tolerates_encodings_and_formatting(saved: bytes) -> None:
    first, second = read_rules(saved)
    assert (first.name, first.above, first.for_, first.notify) == ("Orders wait", 300, 300_000, ["on-call"])
    assert (second.is_, second.for_) == (["stopped", "stalled"], 5_400_000)


@pytest.mark.gate
@all_cases(
    ("text", "detail"),
    [
        ("- name: x\n  measure: time_lagg\n  above: 1", "Did you mean time_lag"),
        ("{name: x, measure: messages_ready, above: 1}", "Did you mean ready?"),
        ("{name: x, measure: messages, above: 1}", "Did you mean total?"),
        ("{name: x, measure: messages_unacknowledged, kind: vhost, above: 1}", "Did you mean unacked?"),
        ("{name: x, measure: rabbitmq.queue.messages_ready, above: 1}", "Did you mean ready?"),
        ("{name: x, measure: mem_used, kind: node, above: 1}", "Did you mean memory_used?"),
        ("{name: x, measure: disk_free, below: 1}", "add `kind: node`"),
        ("- name: x\n  measure: ready", "Set exactly one condition"),
        ("- name: x\n  measure: ready\n  above: many", "above: Enter a number, such as"),
        ("- name: x\n  measure: ready\n  above: yes", "above: Enter a number, not yes, no, true or false."),
        ("- name: x\n  kind: node\n  measure: memory_alarm\n  above: 1", "memory_alarm is 1 or 0. Use above: 0"),
        ("- name: x\n  kind: node\n  measure: running\n  below: 0", "running is 1 or 0. Use above: 0"),
        ("- name: x\n  measure: ready\n  abov: 1", "abov: Unknown field."),
        ("- name: x\n  measure: ready\n  above: 1\n  for: soon", "for: Enter a duration such as"),
        ("- name: x\n  measure: ready\n  above: 1\n  clear: 2", "(clear) must not be higher"),
        ("- name: 2024-13-45\n  measure: ready\n  above: 1", "Line 1: Invalid date or number. Put quotes"),
        ("- &a name: x\n- *a", "aliases (*name) are not supported"),
        ("- name: [", "Invalid YAML at line 1, column 10"),
        ("- name: a\n  name: b", 'Invalid YAML at line 2, column 3: duplicate key "name".'),
        ("- name: a\x07", "Invalid YAML at line 1, column 10: control character U+0007."),
        (
            "- name: x\n  object: *.dlq",
            "Line 2: aliases (*name) are not supported. Put quotes around text that begins with *",
        ),
        ("- name: x\n  measure: ready\n  above: many", "Line 3: above"),
        (
            "- name: x\n  kind: node\n  measure: fd_share\n  above: 80",
            "fd_share is at most 100%. Write a percentage such as 80%.",
        ),
        ("- just text", "A rule must be a mapping of fields"),
        ("[" * 5000, "nested too deeply"),
    ],
)
def test_invalid_rules_file_reports_the_error(text: str, detail: str) -> None:
    with pytest.raises(RulesFileError) as caught:
        read_rules(text.encode())
    assert detail in str(caught.value)


@all_cases(
    ("text", "fields"),
    [
        (
            '{"id": 1, "name": "Orders", "type": "query alert", "query": "x > 1", "tags": [], "options": {}}',
            "`id`, `type`, `query`",
        ),
        ('{"MetricAlarms": [{"AlarmName": "Orders", "Threshold": 1}]}', "`MetricAlarms`"),
    ],
)
def test_another_tools_export_gets_one_sentence(text: str, fields: str) -> None:
    with pytest.raises(RulesFileError) as caught:
        read_import_file(text.encode())
    assert caught.value.problems == (
        f"This is not a Warren rules file, because it has unknown fields such as {fields}.",
    )


def test_percentages_and_durations_are_parsed() -> None:
    text = "- name: x\n  kind: node\n  measure: Fd_Share\n  above: 80%\n  clear: 60 %\n  for: {}"
    for written, milliseconds in {
        "5 min": 300_000,
        "5 minutes": 300_000,
        "1 hour 30 min": 5_400_000,
        "90s": 90_000,
    }.items():
        [rule] = read_rules(text.format(written).encode())
        assert (rule.measure, rule.above, rule.clear, rule.for_) == ("fd_share", 0.8, 0.6, milliseconds)


@pytest.mark.django_db
def test_an_empty_file_deletes_no_rules(tmp_path: Path) -> None:
    (tmp_path / "rules.yaml").write_text("")
    make_rule("Orders wait")
    with pytest.raises(CommandError, match="The file has no rules"):
        call_command("rules", "apply", str(tmp_path / "rules.yaml"), "--prune")
    assert Rule.objects.count() == 1


def test_long_name_is_measured_in_characters() -> None:
    with pytest.raises(RulesFileError, match="name: Must have at most 200 characters"):
        read_rules(b"{measure: ready, above: 1, name: %b}" % (b"x" * 201))


def test_templates_round_trip_through_a_file() -> None:
    rules = [document_to_rule(one.document) for one in TEMPLATES]
    assert read_rules(dump_rules(rules).encode()) == [one.document for one in TEMPLATES]
    assert len({one.document.name for one in TEMPLATES}) == len(TEMPLATES)


@pytest.mark.django_db
def test_applying_a_file_updates_only_changed_rules() -> None:
    wanted = read_rules(FILE.encode())
    assert rule_import.find_missing_channels(wanted) == ["Orders wait: There is no channel 'on-call'."]
    Channel.objects.create(name="on-call", kind="email", changed_ms=1)
    assert not rule_import.find_missing_channels(wanted)
    assert len(rule_import.import_rules(wanted, "ada").added) == 2
    assert rule_import.preview_rule_import(wanted).change_count == 0
    wanted[0].above = 400
    found = rule_import.preview_rule_import(wanted)
    assert found.changed[0][1] == {"above": (300, 400)}
    rule_import.import_rules(wanted[:1], "ada", prune=True)
    assert [(rule.name, rule.above, rule.revision) for rule in Rule.objects.all()] == [("Orders wait", 400, 2)]
    assert rule_to_document(Rule.objects.get()) == wanted[0]
    assert not Alert.objects.exists()


@pytest.mark.django_db
def test_reserved_label_and_impossible_rate_get_warnings():
    [rule] = read_rules(b"{name: A, measure: publish_rate, above: 99999999999, labels: {severity: page, tier: 1}}")
    rate, label = list_rule_warnings(rule)
    assert "Write a realistic threshold" in rate
    assert "own value for severity." in label


@pytest.mark.parametrize(("start", "entry"), [("", "- name: alert\n"), ("", "- a\n"), ("rules:\n", "- name: a\n")])
def test_too_many_entries_are_refused_before_the_rest_is_parsed(monkeypatch, start: str, entry: str) -> None:
    monkeypatch.setattr(rules_file, "MOST_RULES", 3)
    with pytest.raises(RulesFileError, match="more than 3 rules"):
        read_import_file(f"{start}{entry * 5}- 'a quote that never ends".encode())
    assert len(read_rules(b"- {name: a, measure: ready, above: 1, include: [a, b, c, d]}")) == 1

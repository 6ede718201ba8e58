"""Units and warnings in rule and team files, forms and API requests."""

import re
from io import StringIO
from pathlib import Path

import pytest
from django.core.management import call_command

from brokers.alerts.files.rules_file import RulesFileError, diff_rules, dump_rules, read_rules
from brokers.alerts.models import Rule
from brokers.alerts.rules.built_in import TEMPLATES
from brokers.alerts.rules.document import dump_rule_document, rule_to_document
from brokers.alerts.rules.warnings import find_threshold_warning, list_import_warnings
from brokers.registry.models import Broker
from dashboard.accounts.models import Role, User
from dashboard.integrations.cli.quantities import build_float_type
from dashboard.integrations.cli.rules import convert_rules_to_json
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.cases import all_cases
from tests.support.warren.pages import Page, signed_in
from tests.teams.conftest import prod

__all__ = ["prod"]


@pytest.fixture
def root(prod: Broker) -> User:
    return make_user("root", Role.ADMINISTRATOR)


def _store_rule(name: str, **fields: object) -> Rule:
    return Rule.objects.create(**{"name": name, "kind": "queue", "changed_ms": 1, **fields})


@all_cases(
    "fields, reason",
    [
        ("kind: node, measure: disk_free, below: 20%", "use the metric disk_margin"),
        ("measure: ready, above: 80%", "can't be a percentage"),
        ("measure: ready, above: 10.000 messages", "Write 10000 or 10."),
        ("measure: ready, above: 10,000", "quotes around a number with commas"),
        ("measure: ready, above: 010", "Write 10 or 8"),
        ("measure: ready, above: 5m", "write 5M"),
        ("measure: ready, above: .nan", "Enter a number"),
        ("measure: ready, above: 1e400", "too large"),
        ("measure: ready, above: 1.0e+30", "too large"),
        ("measure: ready, above: 1, for: 1:30", "1h 30m or 1m 30s"),
        ("measure: ready, above: 1, for: 5s 30s 5m", "several durations"),
        ("measure: redy, above: 10k", "Did you mean ready"),
    ],
)
def test_file_with_ambiguous_value_is_refused(fields: str, reason: str) -> None:
    with pytest.raises(RulesFileError, match=re.escape(reason)):
        read_rules(f"{{name: x, {fields}}}".encode())


@all_cases(
    "text, milliseconds",
    {
        "5": 5000, "'5'": 5000, "''": 0, "1.500": 1500, "1e3": 10**6, "1_000": 10**6, "0x10": 16_000, "05": 5000,
        "1:30:00": 5_400_000, "30m1h": 5_400_000, "1.500 hours": 5_400_000,
    }.items(),
)  # fmt: skip
def test_durations_in_a_rule_file(text: str, milliseconds: int) -> None:
    assert read_rules(f"name: x\nmeasure: ready\nabove: 1\nfor: {text}".encode())[0].for_ == milliseconds


@all_cases(
    "metric, text, value, warnings",
    [
        ("publish_rate", "2.500", 2.5, 1),
        ("publish_rate", "16.667", 16.667, 0),
        ("ready", "16.667", 16.667, 1),
        ("ready", "'10.000'", 10, 1),
        ("ready", "16.6670", 16.667, 0),
        ("growth", "-1.500", -1.5, 1),
        ("time_lag", "1.500", 1.5, 0),
    ],
)
def test_threshold_with_three_decimals_is_a_decimal(metric: str, text: str, value: float, warnings: int) -> None:
    (rule,) = read_rules(f"{{name: x, measure: {metric}, above: {text}}}".encode())
    assert (rule.above, len(rule.decimal_warnings)) == (value, warnings)


@pytest.mark.gate
def test_commands_and_api_warn_about_three_decimals(root: User, tmp_path: Path, capsys) -> None:
    warning = "2.500 is read as a decimal. Write 2.5 to confirm that, or 2500 for thousands."
    (tmp_path / "rules").write_text("{name: A, measure: publish_rate, above: 2.500}")
    for verb in ("backtest", "apply"):
        call_command("rules", verb, str(tmp_path / "rules"))
        assert f"Warning: A: above: {warning}" in "".join(capsys.readouterr())
    api, rule = make_api_client(root), {"name": "B", "measure": "ready", "above": "2.500"}
    assert api.call("POST", "/alerts/rule-file/validate", rule).json()["warnings"] == [f"B: above: {warning}"]
    assert api.call("POST", "/alerts/rules", rule).json()["warnings"] == [f"above: {warning}"]
    assert dict(Rule.objects.values_list("name", "above")) == {"A": 2.5, "B": 2.5}
    assert build_float_type("/s")("2.500") == 2.5
    assert f"Warning: {warning}" in capsys.readouterr().err


def test_percentage_is_divided_as_a_float() -> None:
    assert read_rules(b"{name: x, measure: failure_ratio, above: 99.9%}")[0].above == 0.9990000000000001


def test_apply_and_dry_run_print_warnings(prod: Broker, tmp_path: Path) -> None:
    files = {
        "rules": "[{name: A, measure: ready, above: 1, object: '.*'}, {name: B, measure: ready, above: 1, object: m*},"
        "{name: C, measure: ready, above: 1, vhost: shop|hr}, {name: D, measure: ready, above: 1, broker: ^pr}]",
        "teams": "[{name: A, queues: ['.*']}, {name: B, queues: [m*]}, {name: C, queues: [{vhost: shop|hr}]},"
        "{name: D, queues: [{broker: ^pr}]}]",
    }
    for command, text in files.items():
        (tmp_path / command).write_text(text)
        for flags in (["--dry-run"], [], []):
            call_command(command, "apply", str(tmp_path / command), *flags, stdout=(out := StringIO()), stderr=out)
            assert re.findall(r'Warning: (\w): No known (\w+) .* "(.*)"\.', out.getvalue()) == [
                ("A", "queue", "*"),
                ("C", "vhost", "hr"),
                ("D", "broker", "pr*"),
            ]


def test_api_returns_warnings_without_revealing_hidden_names(prod: Broker, root: User) -> None:
    api = make_api_client(make_user("olga", (Role.OPERATOR, prod, "shop")))
    rule = {"measure": "time_lag", "above": "5 min", "broker": "prod", "vhost": "shop"}
    for name in ("salaries", "missing", "mail"):
        saved = api.call("POST", "/alerts/rules", rule | {"name": name, "object": name}).json()
        warning = f'No known queue in vhost "shop" on broker "prod" matches "{name}".'
        assert (saved["above"], saved["warnings"]) == (300, [] if name == "mail" else [warning])
    team = make_api_client(root).call("POST", "/teams", {"name": "Pay", "queues": ["^pay", "mail"]}).json()
    assert [warning[-11:] for warning in team["warnings"]] == ['Use "pay*".']


@pytest.mark.slow
def test_form_accepts_units_and_warns(root: User) -> None:
    client = signed_in(root)
    for measure, text, stored in (
        ("queue.time_lag", "5m", 300),
        ("node.disk_free", "5 GB", 5e9),
        ("queue.ready", "10k", 1e4),
    ):
        form = Page.open(client, "/alerts/rules/new", measure=measure, object="invoices|emails")
        assert 'List "invoices", "emails" separately.' in form.text
        assert "Check rule" in form.press("Save", name=measure, threshold=text, **{"for": "1 hr"}).text
        assert Rule.objects.values_list("above", "for_ms").get(name=measure) == (stored, 3_600_000)
    assert "Write 10000 or 10." in form.press("Save", threshold="10.000").text


@pytest.mark.slow
def test_stored_rules_that_cannot_fire_load_with_a_warning(root: User) -> None:
    rules = [
        _store_rule("a", kind="node", measure="disk_free", below=0.2),
        _store_rule("b", kind="node", measure="memory_share", above=80),
        _store_rule("c", measure="consumers", below=0),
    ]
    for rule in rules:
        assert "can never fire" in Page.open(signed_in(root), f"/alerts/rules/{rule.pk}").text
    assert [rule["above"] for rule in make_api_client(root).get("/alerts/rules")["items"]] == [None, 80, None]


def test_templates_have_no_warnings() -> None:
    assert {find_threshold_warning(template.document) for template in TEMPLATES} == {""}


@pytest.mark.slow
def test_unchanged_form_and_export_keep_every_value(root: User) -> None:
    client = signed_in(root)
    rules = [
        _store_rule("a", kind="node", measure="disk_free", below=0.2, clear=5e9 + 1, for_ms=31_622_399_999),
        _store_rule("b", measure="ready", above=12.345, clear=1e-7, for_ms=5000, predict_ms=86_400_001),
        _store_rule("c", measure="failure_ratio", above=1 / 3, escalate_after_ms=61_001),
        _store_rule("d", measure="growth", below=-1.125),
        _store_rule("e", kind="node", measure="memory_alarm", above=0.5),
        _store_rule("f", measure="ready", above=1e18),
        _store_rule("10.000", measure="publish_rate", usual=True, above=1.125, stored_selection={"include": ["010"]}),
    ]
    for text in (dump_rules(rules), convert_rules_to_json(dump_rules(rules))):
        assert diff_rules(read_rules(text.encode()), rules).same == len(rules)
    for rule in rules:
        before = dump_rule_document(rule_to_document(rule))
        Page.open(client, f"/alerts/rules/{rule.pk}").press("Save")
        rule.refresh_from_db()
        assert (rule.changed_by, dump_rule_document(rule_to_document(rule))) == ("root", before)


@pytest.mark.django_db
@pytest.mark.parametrize(
    ("fields", "warning"),
    [
        ("measure: ready, above: 1, for: 5", "Write 5s or 5m"),
        ("measure: ready, above: 1, for: 5s", ""),
        ("measure: disk_margin, kind: node, below: 20%", "before this rule fires"),
        ("measure: disk_margin, kind: node, below: 2x", ""),
    ],
)
def test_valid_value_that_probably_means_something_else_gets_a_warning(fields, warning):
    warnings = list_import_warnings(read_rules(f"{{name: a, {fields}}}".encode()))
    assert [warning in text for text in warnings] == [True] * bool(warning)

"""Tests for saving converted rules with the page, and with the local and remote command."""

import json

import pytest
from django.core.files.uploadedfile import SimpleUploadedFile
from django.core.management import CommandError, call_command

from brokers.alerts.models import Channel, Rule
from dashboard.accounts.models import AuditEntry, Role
from tests.alerts.prometheus_rules.test_files import RULES
from tests.alerts.rows import make_rule
from tests.integrations.cli.test_remote import warren
from tests.support.builders import make_user
from tests.support.warren.pages import Page, signed_in

__all__ = ["warren"]
pytestmark = pytest.mark.django_db(transaction=True)
TEXT = f"{RULES}- {{alert: Load, expr: node_load1 > 4}}\n"
URL = "/alerts/rules/import"


@pytest.fixture(params=["local", pytest.param("remote", marks=pytest.mark.slow)])
def rules(request, tmp_path, capsys):
    """Run `warren rules` on a file, and return the exit status and all output."""
    remote = request.getfixturevalue("warren") if request.param == "remote" else None

    def run(verb, *options, text=TEXT):
        (tmp_path / "rules.yml").write_text(text)
        arguments = ("rules", verb, str(tmp_path / "rules.yml"), *options)
        if remote:
            status, *output = remote(*arguments)
            return status, "".join(output)
        try:
            call_command(*arguments)
        except CommandError as error:
            return 1, f"{capsys.readouterr().out}{error}"
        return 0, "".join(capsys.readouterr())

    return run


def test_command_saves_only_after_review(rules):
    status, output = rules("apply")
    assert status == 1
    for text in ("above: 500", "Not converted: Load (line 5)", "1 of 2", "+ InvoiceBacklog", "with --yes"):
        assert text in output
    assert "Not converted: Load" in rules("backtest")[1]
    status, output = rules("apply", "--dry-run", "--yes", "--json")
    assert (status, json.loads(output)["conversions"][1]["reason"]) == (0, "Warren doesn't collect node_load1.")
    assert rules("apply", "--yes", text="")[0] == 1
    assert not Rule.objects.exists()
    assert rules("apply", "--yes", "--broker", "prod")[0] == 0
    assert Rule.objects.values_list("name", "broker", "above").get() == ("InvoiceBacklog (prod)", "prod", 500)


def test_rules_that_would_notify_nobody_get_a_warning(rules):
    assert "No channel would be notified about 1 " in rules("apply", "--dry-run")[1]
    Channel.objects.create(name="on-call", kind="webhook", changed_ms=0, fallback=True)
    assert "No channel" not in rules("apply", "--dry-run")[1]


def test_importing_again_keeps_warrens_settings(rules):
    rules("apply", "--yes")
    Channel.objects.create(name="on-call", kind="webhook", changed_ms=0)
    Rule.objects.update(notify=["on-call"], enabled=False, broker="prod", clear=400)
    assert "No changes." in rules("apply", "--yes")[1]
    assert "above: 500 → 50" in rules("apply", "--yes", text=TEXT.replace("500", "50"))[1]
    assert Rule.objects.values_list("above", "clear", "notify", "enabled").get() == (50, None, ["on-call"], False)


def test_rule_that_becomes_a_sum_over_all_vhosts_stays_valid(rules):
    rules("apply", "--yes", text="- {alert: Deep, expr: 'rabbitmq_queue_messages > 5'}")
    Rule.objects.update(notify_owners=True)
    assert rules("apply", "--yes", text="- {alert: Deep, expr: 'sum(rabbitmq_queue_messages) > 5'}")[0] == 0
    assert Rule.objects.values_list("sum", "notify_owners").get() == (True, False)


def test_importing_again_updates_separate_rules_for_each_name(rules):
    text = """
- {alert: Deep, expr: 'rabbitmq_queue_messages{queue=~"a|b|c"} > 5'}
- {alert: Total, expr: 'sum(rabbitmq_queue_messages) > 5'}
- {alert: Total, expr: 'sum(rabbitmq_queue_messages{queue!="a"}) > 9', labels: {severity: critical}}
"""
    Channel.objects.create(name="on-call", kind="webhook", changed_ms=0)
    imported = {"measure": "total", "above": 1, "note": "Imported from Prometheus.", "notify": ["on-call"]}
    for name, fields in {
        "Deep (a)": {"object": "a"},
        "Deep (b)": {"object": "b"},
        "Deep (other-broker, c)": {"object": "c", "broker": "other-broker"},
        "Total": {"kind": "broker"},
    }.items():
        make_rule(name, **imported, **fields)
    assert rules("apply", "--yes", text=text)[0] == 0
    assert {name: rest for name, *rest in Rule.objects.values_list("name", "above", "notify")} == {
        "Deep (a)": [5, ["on-call"]],
        "Deep (b)": [5, ["on-call"]],
        "Deep": [5, []],
        "Deep (other-broker, c)": [1, ["on-call"]],
        "Total": [5, ["on-call"]],
        "Total (critical)": [9, []],
    }
    assert [Rule.objects.get(name=name).selection.only_name for name in ("Deep (a)", "Deep (b)", "Deep")] == [
        "a",
        "b",
        "c",
    ]
    assert "No changes." in rules("apply", "--yes", text=text)[1]


def test_other_rules_are_never_overwritten_or_pruned(rules):
    make_rule("InvoiceBacklog")
    before = Rule.objects.values().get()
    for options, message in (
        ([], "has its own rule named"),
        (["--dry-run"], "No Prometheus rule"),
        (["--prune"], "Pruning"),
    ):
        status, output = rules("apply", "--yes", *options)
        assert (status, message in output, Rule.objects.values().get()) == (1, True, before)


def test_page_previews_and_then_imports():
    form = Page.open(signed_in(make_user("ada", Role.ADMINISTRATOR)), "/alerts/rules").follow("Import rules")
    assert "no rules to import" in form.press("Preview").text
    assert "damaged" in Page(form.client.post(URL, {"packed": "é"})).text
    preview = Page(form.client.post(URL, {"file": SimpleUploadedFile("rules.yml", TEXT.encode("utf-16"))}))
    for text in ("1 of 2", "Ready messages > 500", "doesn't collect node_load1"):
        assert text in preview.text
    assert not Rule.objects.exists()
    preview.press("Import 1 rule")
    assert Rule.objects.get().selection.include == ("invoices*",)
    assert AuditEntry.objects.filter(action="rule.apply", outcome="done").count() == 1
    assert "No changes." in form.press("Preview", text=TEXT).text


def test_page_shows_the_window_sum_selection_and_labels():
    expression = 'sum(rate(rabbitmq_queue_messages_ack_total{queue!="a"}[5m])) == 0'
    text = json.dumps({"alert": "A", "expr": expression, "keep_firing_for": "3m", "labels": {"team": "shop"}})
    preview = Page.open(signed_in(make_user("ada", Role.ADMINISTRATOR)), URL).press("Preview", text=text)
    for expected in ("(5 min average) < 0.00167/s", "except a", "Resolves after 3 min · team=shop"):
        assert expected in preview.text
    preview.press("Import 1 rule")
    assert Rule.objects.values_list("sum", "window_ms", "labels").get() == (True, 300_000, {"team": "shop"})


def test_page_asks_again_if_the_preview_is_outdated():
    form = Page.open(signed_in(make_user("ada", Role.ADMINISTRATOR)), URL)
    preview = form.press("Preview", text="{name: A, measure: ready, above: 77}")
    make_rule("A")
    assert "Review the changes again" in preview.press("Import 1 rule").text
    assert Rule.objects.get().above != 77


def test_page_requires_an_administrator():
    assert signed_in(make_user("otto", Role.OPERATOR)).post(URL, {"text": TEXT}).status_code == 403

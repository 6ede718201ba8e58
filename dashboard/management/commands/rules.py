"""`warren rules`: exports, applies and backtests alert rules as a YAML file."""

from argparse import Namespace

from django.core.management.base import CommandError

from brokers.alerts import backtest
from brokers.alerts.files import rule_import
from brokers.alerts.files.import_file import prepare_import, read_import_file
from brokers.alerts.files.rules_file import dump_rules
from brokers.alerts.models import Rule
from brokers.alerts.rules.compiled_rule import compile_rule
from brokers.alerts.rules.document import RuleDocument, document_to_rule
from brokers.core import clock
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, get_command_line_actor
from dashboard.alerts.actions import rules as acting
from dashboard.core.api.schemas import format_timestamp, serialize_number_or_infinity
from dashboard.integrations.cli.conversion_report import NOT_SAVED
from dashboard.integrations.cli.rules import Backtest, BacktestAlert, FileBacktest, run_rules
from dashboard.integrations.cli.yaml_files import FileChanges
from dashboard.management.table_commands import LocalFlowCommand
from dashboard.management.yaml_files import convert_file_errors


class Command(LocalFlowCommand):
    def run_flow(self, options: Namespace) -> int:
        return run_rules(self, options)

    def export_file(self, _options: Namespace) -> str:
        return dump_rules(Rule.objects.order_by("name"))

    def apply_file(self, data: bytes, options: Namespace) -> FileChanges:
        with convert_file_errors():
            file = prepare_import(data, broker=options.broker, prune=options.prune, is_accepted=options.yes)
        if options.prune and not file.documents:
            raise CommandError("The file has no rules, and --prune would delete every rule. Nothing was changed.")
        problem = ""
        if options.dry_run or (file.conversions and not options.yes):
            diff = rule_import.preview_rule_import(file.documents)
            problem = "\n".join(rule_import.find_missing_channels(file.documents))
            if not problem and not options.dry_run:
                problem = NOT_SAVED
        else:
            try:
                diff = acting.import_alert_rules(get_command_line_actor(), file.documents, prune=options.prune)
            except ActionRefusedError as error:
                raise CommandError(f"{error} Nothing was changed.") from error
        return FileChanges(
            rule_import.summarize_difference(diff) | {"conversions": file.summarize_conversions()}, problem
        )

    @convert_file_errors()
    def backtest_file(self, data: bytes, span_s: float) -> FileBacktest:
        file, now = read_import_file(data), clock.now_ms()
        backtests = (_backtest_rule(document, now - round(span_s * 1000), now) for document in file.documents)
        return FileBacktest(file.summarize_conversions(), file.list_decimal_warnings(), backtests)


def _backtest_rule(document: RuleDocument, start_ms: int, end_ms: int) -> Backtest:
    rule, brokers = compile_rule(document_to_rule(document)), Broker.objects.order_by("name")
    alerts = list(map(_serialize_alert, backtest.Backtest.load(rule, brokers, start_ms, end_ms).run()))
    return Backtest(document.name, alerts, len(alerts))


def _serialize_alert(alert: backtest.SimulatedAlert) -> BacktestAlert:
    began, fired, ended = (format_timestamp(ms) for ms in (alert.began_ms, alert.fired_ms, alert.ended_ms))
    peak = serialize_number_or_infinity(alert.peak)
    return BacktestAlert(alert.broker.name, alert.vhost, alert.object, began, fired, ended, peak)

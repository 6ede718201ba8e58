"""`warren rules`: exports, applies and backtests alert rules as a YAML file."""

from __future__ import annotations

import json
from functools import partial
from typing import Any

from django.core.management.base import CommandError

from brokers import clock
from brokers.alerts import rule_import
from brokers.alerts.backtest import SimulatedAlert, run_backtest
from brokers.alerts.compiled_rule import compile_rule
from brokers.alerts.document import RuleDocument, document_to_rule
from brokers.alerts.import_file import ImportFile, prepare_import, read_import_file
from brokers.alerts.models import Rule
from brokers.alerts.rules_file import Difference, dump_rules
from brokers.registry.models import Broker
from brokers.registry.slots import ObjectIndex
from brokers.units.durations import parse_duration_seconds
from dashboard.accounts.audit import ActionRefusedError, get_command_line_actor
from dashboard.actions import alert_rules as acting
from dashboard.api.schemas import format_timestamp, serialize_number_or_infinity
from dashboard.cli.conversion_report import NOT_SAVED, describe_conversions
from dashboard.cli.output import escape_for_terminal
from dashboard.cli.reports import convert_rules_to_json, describe_backtest
from dashboard.management.base import SharedCommand
from dashboard.management.table_commands import convert_db_errors_to_command_errors
from dashboard.management.yaml_files import print_file_changes, read_and_parse_file, write_to_file_or_stdout


class Command(SharedCommand):
    help = "Export alert rules to a YAML file, apply a rules file, or test one against stored history."

    @convert_db_errors_to_command_errors()
    def handle(self, *_args: Any, **options: Any) -> None:
        if options["verb"] == "export":
            text = dump_rules(Rule.objects.order_by("name"))
            write_to_file_or_stdout(
                self.stdout, options["file"], convert_rules_to_json(text) if options["json"] else text
            )
        elif options["verb"] == "backtest":
            file = read_and_parse_file(options["file"], read_import_file)
            for line in describe_conversions(file.summarize_conversions()):
                self.write_note_to_stderr(escape_for_terminal(line))
            self._backtest_rules(file.documents, options["span"])
        else:
            self._apply_rules(options)

    def _apply_rules(self, options: dict[str, Any]) -> None:
        parse = partial(prepare_import, broker=options["broker"], prune=options["prune"], is_accepted=options["yes"])
        file = read_and_parse_file(options["file"], parse)
        documents = file.documents
        if options["prune"] and not documents:
            raise CommandError("The file has no rules, and --prune would delete every rule. Nothing was changed.")
        if options["dry_run"] or (file.conversions and not options["yes"]):
            diff = rule_import.preview_rule_import(documents)
            problems = rule_import.find_missing_channels(documents)
            self._print_changes(file, diff, options)
            if problems:
                raise CommandError("\n".join(f"{name}: {sentence}" for name, sentence in problems.items()))
            if not options["dry_run"]:
                raise CommandError(NOT_SAVED)
            return
        try:
            diff = acting.import_alert_rules(get_command_line_actor(), documents, prune=options["prune"])
        except ActionRefusedError as error:
            raise CommandError(f"{error} Nothing was changed.") from error
        self._print_changes(file, diff, options)

    def _print_changes(self, file: ImportFile, diff: Difference, options: dict[str, Any]) -> None:
        conversions = file.summarize_conversions()
        if options["json"]:
            self.stdout.write(
                json.dumps(rule_import.summarize_difference(diff) | {"conversions": conversions}, indent=2)
            )
        else:
            for line in describe_conversions(conversions):
                self.stdout.write(escape_for_terminal(line))
            print_file_changes(self.stdout, diff, prune=options["prune"])

    def _backtest_rules(self, documents: list[RuleDocument], span: str) -> None:
        try:
            span_ms = round(parse_duration_seconds(span) * 1000)
        except ValueError as error:
            raise CommandError(f"--span: {error}") from error
        now = clock.now_ms()
        brokers = list(Broker.objects.order_by("name"))
        for document in documents:
            rule, count = compile_rule(document_to_rule(document)), 0
            for broker in brokers:
                if rule.scope.matches_broker(broker.name):
                    directory = ObjectIndex(broker.pk, past=True)
                    directory.refresh()
                    for episode in run_backtest(rule, broker, directory, now - span_ms, now):
                        count += 1
                        self.stdout.write(json.dumps(_serialize_backtest_alert(document.name, broker.name, episode)))
            self.write_note_to_stderr(describe_backtest(document.name, count))


def _serialize_backtest_alert(rule: str, broker: str, episode: SimulatedAlert) -> dict[str, object]:
    moments = {"began": episode.began_ms, "fired": episode.fired_ms, "ended": episode.ended_ms}
    return {
        "rule": rule,
        "broker": broker,
        "vhost": episode.vhost,
        "object": episode.object,
        **{name: format_timestamp(at_ms) for name, at_ms in moments.items()},
        "peak": serialize_number_or_infinity(episode.peak),
    }

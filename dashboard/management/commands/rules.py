"""`manage.py rules`: alert rules as a YAML file, so that they can live in git, and what they would have done."""

from __future__ import annotations

import json
import sys
import time
from pathlib import Path
from typing import Any

from django.core.management.base import CommandError, CommandParser

from brokers.alerts import rule_import
from brokers.alerts.backtest import Episode, backtest
from brokers.alerts.compiled_rule import compile_rule
from brokers.alerts.document import RuleDocument, rule_of
from brokers.alerts.durations import seconds_of
from brokers.alerts.models import Rule
from brokers.alerts.rules_file import Difference, RulesFileError, read_rules, write_rules
from brokers.registry.models import Broker
from brokers.registry.slots import Directory
from dashboard import formats
from dashboard.accounts.audit import ActRefusedError, by_command
from dashboard.acting import alerts as acting
from dashboard.api.shapes import figure_or_never, moment
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import on_prepared_tables


class Command(WarrenCommand):
    """FILE is `-` for stdin or stdout."""

    help = "Export alert rules to a YAML file, apply a rules file, or test one against stored history."

    def add_arguments(self, parser: CommandParser) -> None:
        verbs = parser.add_subparsers(dest="verb", required=True)
        export = verbs.add_parser("export", help="write all rules to a file")
        export.add_argument("file", nargs="?", default="-")
        apply = verbs.add_parser("apply", help="add and update rules from a file")
        apply.add_argument("file")
        apply.add_argument("--dry-run", action="store_true", help="only print what would change")
        apply.add_argument("--prune", action="store_true", help="delete rules that are not in the file")
        test = verbs.add_parser("backtest", help="print when the rules in a file would have fired, as JSON lines")
        test.add_argument("file")
        test.add_argument("--span", default="7d", help="how far back to test, such as 24h (default: 7d)")

    @on_prepared_tables()
    def handle(self, *_args: Any, **options: Any) -> None:
        if options["verb"] == "export":
            self._export(options["file"])
            return
        documents = _read(options["file"])
        if options["verb"] == "backtest":
            self._backtest(documents, options["span"])
            return
        if options["prune"] and not documents:
            raise CommandError("The file has no rules, and --prune would delete every rule. Nothing was changed.")
        if options["dry_run"]:
            diff = rule_import.compare(documents)
            problems = rule_import.missing_channels(documents)
            self._difference(diff, prune=options["prune"])
            if problems:
                raise CommandError("\n".join(f"{name}: {sentence}" for name, sentence in problems.items()))
            return
        try:
            diff = acting.apply_rules(by_command(), documents, prune=options["prune"])
        except ActRefusedError as error:
            raise CommandError(f"{error} Nothing was changed.") from error
        self._difference(diff, prune=options["prune"])

    def _export(self, name: str) -> None:
        text = write_rules(Rule.objects.order_by("name"))
        if name == "-":
            self.stdout.write(text, ending="")
            return
        try:
            Path(name).write_text(text, encoding="utf-8")
        except OSError as error:
            raise CommandError(f"Can't write {name}: {error.strerror}.") from error

    def _difference(self, diff: Difference, *, prune: bool) -> None:
        for rule in diff.added:
            self.stdout.write(f"+ {rule.name}")
        for rule, fields in diff.changed:
            self.stdout.write(f"~ {rule.name}")
            for name, (before, after) in fields.items():
                self.stdout.write(f"    {name}: {_value_text(before)} → {_value_text(after)}")
        for name in diff.others:
            self.stdout.write(f"- {name}" if prune else f"  {name} (not in the file, kept)")
        if not diff.changes and not (prune and diff.others):
            self.stdout.write("No changes.")

    def _backtest(self, documents: list[RuleDocument], span: str) -> None:
        try:
            span_ms = round(seconds_of(span) * 1000)
        except ValueError as error:
            raise CommandError(f"--span: {error}") from error
        now = time.time_ns() // 1_000_000
        brokers = list(Broker.objects.order_by("name"))
        for document in documents:
            rule, count = compile_rule(rule_of(document)), 0
            for broker in brokers:
                if rule.scope.takes_broker(broker.name):
                    directory = Directory(broker.pk, past=True)
                    directory.refresh()
                    for episode in backtest(rule, broker, directory, now - span_ms, now):
                        count += 1
                        self.stdout.write(json.dumps(_line(document.name, broker.name, episode)))
            times = "once" if count == 1 else f"{formats.count(count)} times"
            self.say(f"{document.name} would have fired {times}.")


def _read(name: str) -> list[RuleDocument]:
    try:
        data = sys.stdin.buffer.read() if name == "-" else Path(name).read_bytes()
    except OSError as error:
        raise CommandError(f"Can't read {name}: {error.strerror}.") from error
    try:
        return read_rules(data)
    except RulesFileError as error:
        raise CommandError(f"{error}\nNothing was changed.") from error


def _value_text(value: object) -> str:
    return "(default)" if value is None else json.dumps(value, ensure_ascii=False)


def _line(rule: str, broker: str, episode: Episode) -> dict[str, object]:
    moments = {"began": episode.began_ms, "fired": episode.fired_ms, "ended": episode.ended_ms}
    return {
        "rule": rule,
        "broker": broker,
        "vhost": episode.vhost,
        "object": episode.object,
        **{name: moment(at_ms) for name, at_ms in moments.items()},
        "peak": figure_or_never(episode.peak),
    }

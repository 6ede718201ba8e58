"""The flow of `warren rules`, and its remote transport. A remote Warren parses the rules file itself."""

import datetime as dt
from argparse import Namespace
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from typing import Final, NamedTuple, Protocol

from brokers.core import clock
from brokers.core.units.durations import parse_duration_seconds
from dashboard.integrations.cli.client import ApiError, Client
from dashboard.integrations.cli.conversion_report import NOT_SAVED, describe_conversions
from dashboard.integrations.cli.output import (
    CliError,
    Json,
    escape_for_terminal,
    print_json,
    print_to_stderr,
    read_file,
)
from dashboard.integrations.cli.yaml_files import FileChanges, FileTransport, export_or_apply_file

_FILE: Final = "/alerts/rule-file"


class BacktestAlert(NamedTuple):
    """An alert that a rule would have fired. The field names are the command's JSON keys."""

    broker: str | None
    vhost: str
    object: str
    began: str | None
    fired: str | None
    ended: str | None
    peak: float | str | None


class Backtest(NamedTuple):
    """One rule's backtest. `total` includes the alerts that a remote Warren doesn't list."""

    rule: str
    alerts: list[BacktestAlert]
    total: int


class FileBacktest(NamedTuple):
    """A file's Prometheus conversions and warnings, and an iterator that backtests each rule."""

    conversions: Sequence[Json]
    warnings: Sequence[str]
    backtests: Iterator[Backtest]


class RulesTransport(FileTransport, Protocol):
    def backtest_file(self, data: bytes, span_s: float) -> FileBacktest: ...


def run(client: Client, options: Namespace) -> int:
    return run_rules(_RemoteTransport(client), options)


def run_rules(transport: RulesTransport, options: Namespace) -> int:
    if options.verb != "backtest":
        return export_or_apply_file(transport, options)
    try:
        span_s = parse_duration_seconds(options.span)
    except ValueError as error:
        raise CliError(f"--span: {error}") from error
    conversions, warnings, backtests = transport.backtest_file(read_file(options.file), span_s)
    for note in (*describe_conversions(conversions), *(f"Warning: {warning}" for warning in warnings)):
        print_to_stderr(escape_for_terminal(note))
    for rule, alerts, total in backtests:
        for alert in alerts:
            print_json({"rule": rule, **alert._asdict()}, indent=None)
        limit = f" Only the first {len(alerts):,} are listed." if len(alerts) < total else ""
        print_to_stderr(f"{rule} would have fired {'once' if total == 1 else f'{total:,} times'}.{limit}")
    return 0


@dataclass(frozen=True, slots=True)
class _RemoteTransport:
    client: Client

    def export_file(self, _options: Namespace) -> str:
        return self.client.get_text(_FILE, "text/yaml")

    def apply_file(self, data: bytes, options: Namespace) -> FileChanges:
        apply = partial(self.client.post, f"{_FILE}/apply", data, prune=options.prune, broker=options.broker)
        try:
            return FileChanges(apply(dry_run=options.dry_run, accept_conversion=options.yes))
        except ApiError as error:
            if error.status != HTTPStatus.CONFLICT or "accept_conversion" not in error.errors:
                raise
            return FileChanges(apply(dry_run=True), NOT_SAVED)

    def backtest_file(self, data: bytes, span_s: float) -> FileBacktest:
        end = clock.now()
        try:
            period = {"from": (end - dt.timedelta(seconds=span_s)).isoformat(), "to": end.isoformat()}
        except OverflowError as error:
            raise CliError(f"--span: {error}") from error
        file = self.client.post(f"{_FILE}/validate", data)
        backtests = (self._backtest_rule(rule, period) for rule in file["rules"])
        return FileBacktest(file["conversions"], file["warnings"], backtests)

    def _backtest_rule(self, rule: Json, period: dict[str, str]) -> Backtest:
        result = self.client.post("/alerts/rules/backtest", rule, **period)
        alerts = [
            BacktestAlert(
                self.client.broker_names.get(item["broker_id"]),
                item["vhost"] or "",
                *(item[name] for name in ("name", "began_at", "fired_at", "ended_at", "peak")),
            )
            for item in result["items"]
        ]
        return Backtest(rule["name"], alerts, result["total"])

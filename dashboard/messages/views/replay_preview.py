"""What the replay dialog shows of a dry run, split into warnings and details."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

import msgspec
from django.core import signing
from django.http import HttpRequest

from brokers.messages.replay.preview.dry_run_report import DryRun, Risk, RiskCode
from dashboard.common.confirmations.views import ConfirmationPrompt
from dashboard.messages.actions.replay_request import ReplayRequest
from dashboard.messages.queries.replays.checks import PreReplayCheck
from dashboard.messages.queries.replays.dry_run import DryRunSummary
from dashboard.messages.queries.replays.undo import UndoNotice

_SALT: Final = "dry run summary"


@dataclass(frozen=True, slots=True)
class ReplayPreview:
    request: ReplayRequest
    report: DryRun
    summary: DryRunSummary
    title: str
    button: str
    prompt: ConfirmationPrompt
    checks: list[PreReplayCheck]
    undo: UndoNotice | None

    @property
    def has_findings(self) -> bool:
        return bool(self.report.examined or self.report.full or self.report.lost_if_rejected)

    @property
    def warning_checks(self) -> list[PreReplayCheck]:
        return [check for check in self.checks if check.tone == "warning"]

    @property
    def unknown_checks(self) -> list[PreReplayCheck]:
        return [check for check in self.checks if check.tone != "warning"]

    @property
    def known_risks(self) -> list[Risk]:
        return [risk for risk in self.report.open_risks if risk.code is not RiskCode.RETRIES_UNKNOWN]

    @property
    def unknown_risks(self) -> list[Risk]:
        return [risk for risk in self.report.open_risks if risk.code is RiskCode.RETRIES_UNKNOWN]

    @property
    def may_declare_exchanges(self) -> bool:
        return self.request.keep_routing_key and bool(self.report.why)

    @property
    def must_keep_key(self) -> bool:
        is_by_name = self.request.target.kind in {"queue", "own_queue"} and not self.request.keep_routing_key
        return is_by_name and any(way.exchange for way in self.report.go)

    @property
    def signed_summary(self) -> str:
        return signing.dumps(msgspec.to_builtins(self.summary), salt=_SALT, compress=True)


def load_signed_summary(request: HttpRequest) -> DryRunSummary | None:
    """Return the summary that the user saw, or None if its signature is invalid."""
    try:
        return msgspec.convert(signing.loads(request.POST.get("tried", ""), salt=_SALT), DryRunSummary)
    except signing.BadSignature:
        return None

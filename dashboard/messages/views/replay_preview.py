"""What the replay dialog shows of a dry run, split into warnings and details."""

from dataclasses import dataclass
from typing import Final
from urllib.parse import urlencode

import msgspec
from django.core import signing
from django.http import HttpRequest
from django.urls import reverse

from brokers.messages.sending.preparing.dry_run_report import DryRun, RetryQuestion, Risk, RiskCode
from brokers.registry.models import Broker
from dashboard.accounts.rights import Rights, Role
from dashboard.common.confirmations.views import ConfirmationPrompt
from dashboard.messages.actions.replay_request import JobRequest
from dashboard.messages.forms.replay import ReplayForm
from dashboard.messages.queries.replays.checks import PreReplayCheck
from dashboard.messages.queries.replays.dry_run import DryRunSummary
from dashboard.messages.queries.replays.undo import UndoNotice

_SALT: Final = "dry run summary"


@dataclass(frozen=True, slots=True)
class ReplayPreview:
    request: JobRequest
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
        return [risk for risk in self.report.risks if risk.code is not RiskCode.RETRIES_UNKNOWN]

    @property
    def _drops_key(self) -> bool:
        """Whether the user cleared “Keep the routing key”, which only a queue target has."""
        target = self.request.spec.target
        return target is not None and target.kind in {"own_queue", "queue"} and not target.keep_routing_key

    @property
    def may_declare_exchanges(self) -> bool:
        return not self._drops_key and bool(self.report.why)

    @property
    def must_keep_key(self) -> bool:
        return self._drops_key and bool(self.report.replay_exchanges)

    @property
    def signed_summary(self) -> str:
        return signing.dumps(msgspec.to_builtins(self.summary), salt=_SALT, compress=True)


@dataclass(frozen=True, slots=True)
class RetryField:
    """The question whether a queue's consumer retries. Once it has a saved answer, it is among the options."""

    queue: str
    field: str
    answer: str
    is_prominent: bool
    is_held: bool
    # For each RabbitMQ user, the form that adds the missing permission.
    permission_links: list[tuple[str, str]]


def build_retry_field(rights: Rights, broker: Broker, question: RetryQuestion, form: ReplayForm) -> RetryField:
    field = f"retries.{question.queue.encode().hex()}"
    rows = question.needed_permissions if rights.has_role(Role.ADMINISTRATOR, broker.pk) else ()
    edit_url = reverse("pages:access_edit", args=[broker.pk])
    # The form loads the other patterns from the broker.
    edits = [{"user": row.user, "vhost": row.vhost, "write": row.write} for row in rows]
    return RetryField(
        question.queue,
        field,
        form.retry_answers.get(question.queue, question.saved_answer),
        is_prominent=question.is_held or question.is_unanswered or f"prominent.{field}" in form.data,
        is_held=question.is_held,
        permission_links=[(edit["user"], f"{edit_url}?{urlencode(edit)}") for edit in edits],
    )


def load_signed_summary(request: HttpRequest) -> DryRunSummary | None:
    """Return the summary that the user saw, or None if its signature is invalid."""
    try:
        return msgspec.convert(signing.loads(request.POST.get("tried", ""), salt=_SALT), DryRunSummary)
    except signing.BadSignature:
        return None

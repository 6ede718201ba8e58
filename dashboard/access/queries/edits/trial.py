"""Summarizes a running trial for its page and the API."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, Literal

from django.shortcuts import get_object_or_404

from brokers.access.models import Trial
from brokers.access.trials.lifecycle import is_plan_outdated, select_running_trials
from brokers.access.trials.results import TrialRefusal, TrialResults, read_trial_results
from brokers.access.usage.operations import UsageOperation
from brokers.registry.models import Broker
from dashboard.access.queries.edits.trial_limits import TrialLimit, list_trial_limits

MOST_REFUSALS: Final = 200
TrialOutcome = Literal["would_refuse", "nothing_observed", "incomplete", "no_refusals"]
_LABELS: Final = {
    UsageOperation.CONNECT: "Connect",
    UsageOperation.DECLARE: "Declare",
    UsageOperation.DELETE: "Delete",
    UsageOperation.PUBLISH: "Publish",
    UsageOperation.CONSUME: "Consume",
    UsageOperation.GET: "Get",
    UsageOperation.BIND_FROM: "Bind to",
    UsageOperation.BIND_TO: "Bind",
    UsageOperation.FORWARD_FROM: "Declare with dead-letter or alternate exchange",
    UsageOperation.FORWARD_TO: "Use as dead-letter or alternate exchange",
}


@dataclass(frozen=True, slots=True)
class TrialSummary:
    """What a trial has observed, and what it may have missed."""

    trial: Trial
    results: TrialResults
    limits: Sequence[TrialLimit]
    is_outdated: bool

    @property
    def outcome(self) -> TrialOutcome:
        if self.results.refusals:
            return "would_refuse"
        if not self.results.observed_count:
            return "nothing_observed"
        return "incomplete" if self.is_outdated or any(limit.is_gap for limit in self.limits) else "no_refusals"

    @property
    def rows(self) -> list[tuple[TrialRefusal, str]]:
        """The listed refusals with their labels. New ones come last, so that rows don't move under the pointer."""
        ordered = sorted(self.results.refusals, key=lambda one: one.use.first_ms)
        return [(one, _LABELS[one.use.operation]) for one in ordered[:MOST_REFUSALS]]


def get_running_trial_or_404(broker: Broker, trial_id: int) -> Trial:
    return get_object_or_404(select_running_trials(), plan__broker=broker, pk=trial_id)


def summarize_trial(trial: Trial) -> TrialSummary:
    results = read_trial_results(trial)
    return TrialSummary(trial, results, list_trial_limits(trial, results), is_plan_outdated(trial.plan))

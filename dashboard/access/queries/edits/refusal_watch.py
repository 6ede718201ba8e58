"""Checks, before a plan is applied, whether a refusal would reach the member who applies it."""

from typing import NamedTuple

from brokers.access.models import Plan
from brokers.access.trials.lifecycle import can_run_as_trial
from brokers.access.usage.coverage import get_data_source_start_ms
from brokers.access.usage.operations import UsageSource
from brokers.alerts.models import Channel
from brokers.core import clock
from brokers.core.severity import Severity
from brokers.core.text.wording import join_as_english_list
from brokers.teams.routing import ProblemRouter


class RefusalWatch(NamedTuple):
    """The channels through which a member would learn of a refusal, or else the `gap` that prevents it."""

    channels: str = ""
    gap: str = ""
    evidence_warning: str = ""

    @property
    def warnings(self) -> list[str]:
        return [text for text in (self.gap, self.evidence_warning) if text]


def check_refusal_watch(plan: Plan, member: str) -> RefusalWatch:
    if not can_run_as_trial(plan):
        return RefusalWatch()
    router = ProblemRouter(list(Channel.objects.filter(enabled=True)))
    channels = router.choose_member_channels(Severity.CRITICAL, member).channels
    if get_data_source_start_ms(plan.broker_id, UsageSource.LOG, clock.now_ms()) is None:
        watch = RefusalWatch(gap="Check the clients afterward: Warren can’t see refusals on this broker.")
    elif not channels:
        watch = RefusalWatch(gap="Check Problems afterward: Warren can’t notify you of refusals.")
    else:
        watch = RefusalWatch(channels=join_as_english_list([f"“{one.name}”" for one in channels]))
    if any(entry.snapshot.suggestion.is_tentative for entry in plan.review_entries.all()):
        return watch._replace(evidence_warning="Warren has too little evidence to recommend some of these changes.")
    return watch

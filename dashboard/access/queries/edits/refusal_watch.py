"""Checks, before a plan is applied, whether a refusal would reach the member who applies it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from django.conf import settings

from brokers import clock
from brokers.access.models import Plan
from brokers.access.trials.lifecycle import can_run_as_trial
from brokers.alerts.models import Channel
from brokers.severity import Severity
from brokers.teams.models import Team
from brokers.teams.routing import ProblemRouter
from brokers.text.wording import join_as_english_list
from brokers.usage.coverage import get_data_source_start_ms
from brokers.usage.operations import UsageSource


class RefusalWatch(NamedTuple):
    """The channels through which a member would learn of a refusal, and what stands in the way."""

    channels: str = ""
    warnings: Sequence[str] = ()


def check_refusal_watch(plan: Plan, member: str) -> RefusalWatch:
    if not can_run_as_trial(plan):
        return RefusalWatch()
    router = ProblemRouter(list(Channel.objects.filter(enabled=True)), list(Team.objects.all()))
    channels = router.choose_member_channels(Severity.CRITICAL, member).channels
    names, warnings = join_as_english_list([f"“{one.name}”" for one in channels]) if channels else "", []
    if get_data_source_start_ms(plan.broker_id, UsageSource.LOG, clock.now_ms()) is None:
        warnings.append(
            "Warren can’t see refusals on this broker. Set up the listener and the log exchange in Access › Usage."
        )
    if not router.list_member_channels(member):
        instead = f" Refusals go to {names} instead." if names else ""
        warnings.append(
            f"Warren can’t notify you of refusals, because you aren’t in a team with a channel for problems.{instead}"
        )
    if channels and not settings.PUBLIC_URL:
        warnings.append("Notifications have no Undo link until WARREN_TRUSTED_ORIGINS is set.")
    if any(entry.snapshot.suggestion.is_tentative for entry in plan.review_entries.all()):
        warnings.append("Warren has too little evidence to recommend some of these changes.")
    return RefusalWatch(names, warnings)

"""Which channels are told of a rule's alerts. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from brokers.alerts.models import AlertSeverity, Channel, Rule

_RANKS = {severity: rank for rank, severity in enumerate(AlertSeverity.values)}


def receivers(rule: Rule, channels: Iterable[Channel]) -> list[Channel]:
    """Return which of the channels that are on are told of a rule's alerts.

    Those that the rule names; where none of these is on, the fallback channels. Each hears of its
    least severity and up.
    """
    channels = list(channels)
    named = [channel for channel in channels if channel.name in rule.notify]
    chosen = named or [channel for channel in channels if channel.fallback]
    return [channel for channel in chosen if _RANKS[channel.least] <= _RANKS[rule.severity]]

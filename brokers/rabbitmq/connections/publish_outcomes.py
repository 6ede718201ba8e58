"""Derives what happened to a channel's published messages from its statistics."""

import math

from brokers.rabbitmq.management.channels import ChannelInfo, get_current_rate

# A channel's unconfirmed count can be two statistics intervals older than its counters.
_SKEW_S = 10
# A healthy channel has at most this many seconds of messages in flight.
_IN_FLIGHT_S = 1
_FEW_MESSAGES = 10


def infer_nacked_count(channel: ChannelInfo) -> float:
    """Return how many messages were nacked since a channel opened: those that are neither confirmed nor unconfirmed.

    Return NaN if messages in flight could explain the difference.
    """
    stats = channel.stats
    if not channel.confirm:
        return 0
    if channel.messages_unconfirmed is None:
        return math.nan
    missing = (stats.publish or 0) - (stats.confirm or 0) - channel.messages_unconfirmed
    if missing <= 0:
        return 0
    in_flight = _IN_FLIGHT_S * (get_current_rate(stats.confirm_details) or 0) + _SKEW_S * compute_confirm_gap(channel)
    return missing if missing > in_flight else math.nan


def compute_confirm_gap(channel: ChannelInfo) -> float:
    """Return by how many messages per second a channel's publishes exceed its confirms."""
    stats = channel.stats
    return max(0, (get_current_rate(stats.publish_details) or 0) - (get_current_rate(stats.confirm_details) or 0))


def are_confirms_delayed(unconfirmed: float, confirm_rate: float) -> bool:
    """Return whether more messages are waiting for a confirm than a healthy publisher has in flight."""
    return unconfirmed >= _FEW_MESSAGES and unconfirmed > _IN_FLIGHT_S * confirm_rate

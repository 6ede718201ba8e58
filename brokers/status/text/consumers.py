"""Describes the state of a queue's consumers, quoting the relevant metrics."""

import math
from dataclasses import replace

from brokers.core.text import formats
from brokers.core.text.wording import format_quantity
from brokers.metrics.consumer_states.evidence import ConsumerStateMetrics
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.counters.uncounted import UNCOUNTED_TRAFFIC, MissedTraffic

_NOT_COUNTED = f"Consumer rates are unknown because RabbitMQ doesn’t count {UNCOUNTED_TRAFFIC} per queue."


def describe_consumer_state(
    state: float, signs: ConsumerStateMetrics, *, stream: bool = False, has_standbys: bool = False
) -> str:
    """Describe the state of a queue's consumers, leaving out unknown metrics.

    `state` is a `ConsumerState` value, or NaN if unknown. With `has_standbys`, only one consumer is active.
    """
    if has_standbys and signs.consumers > 1:
        signs = replace(signs, consumers=1)
    if math.isnan(state):
        reason = _NOT_COUNTED if signs.uncounted >= MissedTraffic.LEAVING else "Consumer rates aren’t available yet."
        return _join_details(
            "" if math.isnan(signs.ready) else f"{_format_message_count(signs.ready)} waiting.", reason
        )
    match ConsumerState(int(state)):
        case ConsumerState.STOPPED | ConsumerState.STALLED if stream:
            unread = (
                f", with about {format_quantity(signs.stream_lag, 'unread message')}" if signs.stream_lag > 0 else ""
            )
            return f"A consumer has {'left' if state == ConsumerState.STOPPED else 'stopped reading'}{unread}."
        case ConsumerState.STOPPED:
            growing = f", growing by {formats.format_per_second(signs.publish_rate)}" if signs.publish_rate > 0 else ""
            return f"{_format_message_count(signs.ready)} waiting{growing}."
        case ConsumerState.STALLED:
            return _describe_stalled_queue(signs)
        case ConsumerState.STARVED:
            return _describe_prefetch_limited_queue(signs)
        case ConsumerState.FALLING_BEHIND:
            return _describe_stream_lag(signs) if stream else _describe_backlog(signs, signs.ready + signs.unacked)
        case ConsumerState.IDLE if signs.ready > 0 and signs.consumers == 0 and not stream:
            return f"{_format_message_count(signs.ready)} waiting. This queue doesn’t need a connected consumer."
        case ConsumerState.IDLE if not (stream and signs.ready > 0):
            return "The queue is empty and has no traffic."
        case _:
            return _describe_stream(signs) if stream else _describe_queue_in_normal_state(signs)


def _describe_stalled_queue(signs: ConsumerStateMetrics) -> str:
    verb = "is" if signs.consumers == 1 else "are"
    return _join_details(
        f"{_describe_unacked(signs)} and {verb} not acking." if signs.unacked > 0 else "Consumers are not acking.",
        f"{_format_message_count(signs.ready)} waiting." if signs.ready > 0 else "",
        f"Messages are being redelivered at {formats.format_per_second(signs.redeliver_rate)}."
        if signs.redeliver_rate > 0
        else "",
    )


def _describe_prefetch_limited_queue(signs: ConsumerStateMetrics) -> str:
    is_timed = signs.ack_rate > 0 and signs.unacked > 0
    took = f" Each ack takes {formats.format_elapsed_time(signs.unacked / signs.ack_rate)}." if is_timed else ""
    return f"{_format_message_count(signs.ready)} waiting.{took} A higher prefetch limit would increase throughput."


def _describe_stream_lag(signs: ConsumerStateMetrics) -> str:
    if math.isnan(signs.stream_lag):
        return "The slowest consumer is falling further behind."
    return f"The slowest consumer is {_format_message_count(signs.stream_lag)} behind, and the gap is growing."


def _describe_stream(signs: ConsumerStateMetrics) -> str:
    size = "" if math.isnan(signs.ready) else f"The stream contains {_format_message_count(signs.ready)}."
    return _join_details(size, "Streams keep messages after they are consumed.")


def _describe_queue_in_normal_state(signs: ConsumerStateMetrics) -> str:
    if signs.ready > 0:
        return _describe_backlog(signs, signs.ready)
    if signs.unacked > 0 and _compute_outgoing_rate(signs) == 0:
        return f"No backlog. {_describe_unacked(signs)}."
    return f"No backlog{_format_rates(signs)}."


def _describe_backlog(signs: ConsumerStateMetrics, messages: float) -> str:
    trend = ""
    if abs(signs.growth) >= 1:
        trend = f", {'growing' if signs.growth > 0 else 'shrinking'} by {formats.format_count(abs(signs.growth))}/min"
        trend += " over the last minute"
    # The trend covers minutes and the rates seconds, so they can disagree during a burst.
    disagree = trend and signs.growth * (signs.publish_rate - _compute_outgoing_rate(signs)) < 0
    return f"{_format_message_count(messages)} waiting{trend}{'' if disagree else _format_rates(signs)}."


def _format_rates(signs: ConsumerStateMetrics) -> str:
    if math.isnan(signs.publish_rate) or math.isnan(signs.ack_rate):
        return ""
    return (
        f" ({formats.format_per_second(signs.publish_rate)} in, "
        f"{formats.format_per_second(_compute_outgoing_rate(signs))} out)"
    )


def _compute_outgoing_rate(signs: ConsumerStateMetrics) -> float:
    """Return the rate at which messages leave the queue. With automatic acks, that is the delivery rate."""
    redelivered = 0.0 if math.isnan(signs.redeliver_rate) else signs.redeliver_rate
    automatic = 0.0 if signs.unacked > 0 or math.isnan(signs.deliver_rate) else signs.deliver_rate - redelivered
    return max(signs.ack_rate, automatic)


def _describe_unacked(signs: ConsumerStateMetrics) -> str:
    consumers = "Consumers" if math.isnan(signs.consumers) else format_quantity(signs.consumers, "consumer")
    return (
        f"{consumers} {'has' if signs.consumers == 1 else 'have'} {format_quantity(signs.unacked, 'unacked message')}"
    )


def _format_message_count(number: float) -> str:
    return "Messages" if math.isnan(number) else format_quantity(number, "message")


def _join_details(*details: str) -> str:
    return " ".join(filter(None, details))

"""Describes a consumer state with the metrics that support it."""

from __future__ import annotations

import math

from brokers.lag.consumer_evidence import QueueSigns
from brokers.lag.state import ConsumerState
from brokers.lag.uncounted import Uncounted
from dashboard import formats
from dashboard.queries.wording import number_of

_NOT_COUNTED = "Consumer rates are unknown because RabbitMQ doesn’t count AMQP 1.0 and MQTT traffic per queue."


def evidence(state: float, signs: QueueSigns, *, stream: bool = False) -> str:
    """Describe a ConsumerState (NaN if unknown). Unknown metrics are left out."""
    if math.isnan(state):
        reason = _NOT_COUNTED if signs.uncounted >= Uncounted.LEAVING else "Consumer rates aren’t available yet."
        return _join("" if math.isnan(signs.ready) else f"{_messages(signs.ready)} waiting.", reason)
    match ConsumerState(int(state)):
        case ConsumerState.STOPPED:
            growing = f", growing by {formats.per_second(signs.publish_rate)}" if signs.publish_rate > 0 else ""
            return f"{_messages(signs.ready)} waiting{growing}."
        case ConsumerState.STALLED:
            return _stalled(signs)
        case ConsumerState.STARVED:
            return _starved(signs)
        case ConsumerState.FALLING_BEHIND:
            return _stream_behind(signs) if stream else _backlog(signs, signs.ready + signs.unacked)
        case ConsumerState.IDLE if not (stream and signs.ready > 0):
            return "The queue is empty and has no traffic."
        case _:
            return _stream(signs) if stream else _consuming(signs)


def _stalled(signs: QueueSigns) -> str:
    verb = "is" if signs.consumers == 1 else "are"
    return _join(
        f"{_unacked(signs)} and {verb} not acking." if signs.unacked > 0 else "Consumers are not acking.",
        f"{_messages(signs.ready)} waiting." if signs.ready > 0 else "",
        f"Messages are being redelivered at {formats.per_second(signs.redeliver_rate)}."
        if signs.redeliver_rate > 0
        else "",
    )


def _starved(signs: QueueSigns) -> str:
    is_timed = signs.ack_rate > 0 and signs.unacked > 0
    took = f" Each ack takes {formats.seconds(signs.unacked / signs.ack_rate)}." if is_timed else ""
    return f"{_messages(signs.ready)} waiting.{took} A higher prefetch limit would increase throughput."


def _stream_behind(signs: QueueSigns) -> str:
    if math.isnan(signs.stream_lag):
        return "The slowest consumer is falling further behind."
    return f"The slowest consumer is {_messages(signs.stream_lag)} behind, and the gap is growing."


def _stream(signs: QueueSigns) -> str:
    size = "" if math.isnan(signs.ready) else f"The stream contains {_messages(signs.ready)}."
    return _join(size, "Streams keep messages after they are consumed.")


def _consuming(signs: QueueSigns) -> str:
    if signs.ready > 0:
        return _backlog(signs, signs.ready)
    if signs.unacked > 0 and _leaving(signs) == 0:
        return f"No backlog. {_unacked(signs)}."
    return f"No backlog{_rates(signs)}."


def _backlog(signs: QueueSigns, messages: float) -> str:
    trend = ""
    if abs(signs.growth) >= 1:
        trend = f", {'growing' if signs.growth > 0 else 'shrinking'} by {formats.count(abs(signs.growth))}/min"
    # The trend covers minutes and the rates seconds, so they can disagree during a burst.
    disagree = trend and signs.growth * (signs.publish_rate - _leaving(signs)) < 0
    return f"{_messages(messages)} waiting{trend}{'' if disagree else _rates(signs)}."


def _rates(signs: QueueSigns) -> str:
    if math.isnan(signs.publish_rate) or math.isnan(signs.ack_rate):
        return ""
    return f" ({formats.per_second(signs.publish_rate)} in, {formats.per_second(_leaving(signs))} out)"


def _leaving(signs: QueueSigns) -> float:
    """Return the rate at which messages leave the queue. With automatic acks, that is the delivery rate."""
    redelivered = 0.0 if math.isnan(signs.redeliver_rate) else signs.redeliver_rate
    automatic = 0.0 if signs.unacked > 0 or math.isnan(signs.deliver_rate) else signs.deliver_rate - redelivered
    return max(signs.ack_rate, automatic)


def _unacked(signs: QueueSigns) -> str:
    consumers = "Consumers" if math.isnan(signs.consumers) else number_of(signs.consumers, "consumer")
    return f"{consumers} {'has' if signs.consumers == 1 else 'have'} {number_of(signs.unacked, 'unacked message')}"


def _messages(number: float) -> str:
    return "Messages" if math.isnan(number) else number_of(number, "message")


def _join(*sentences: str) -> str:
    return " ".join(filter(None, sentences))

"""What a consumer state was seen from, in one sentence with its figures. Pure."""

from __future__ import annotations

import math

from brokers.lag.consumer_evidence import QueueSigns
from brokers.lag.state import ConsumerState
from brokers.lag.uncounted import Uncounted

_MINUTE_S, _HOUR_S = 60, 3600
_NOT_COUNTED = "RabbitMQ does not count AMQP 1.0 and MQTT traffic by queue, so it is unknown how the consumers keep up."


def evidence(state: float, signs: QueueSigns, *, stream: bool = False) -> str:
    """Say what speaks for a state (a ConsumerState, NaN: unknown); what is not known is left out, never guessed."""
    if math.isnan(state):
        backlog = "" if math.isnan(signs.ready) else f"{_waiting(signs.ready)}. "
        if signs.uncounted >= Uncounted.LEAVING:
            return f"{backlog}{_NOT_COUNTED}"
        return f"{backlog}No figure shows yet whether consumers keep up."
    named = ConsumerState(int(state))
    if named is ConsumerState.STOPPED:
        enters = f", and {_rate(signs.publish_rate)} enter" if signs.publish_rate > 0 else ""
        return f"{_waiting(signs.ready)} and nobody is subscribed: nothing leaves{enters}."
    if named is ConsumerState.STALLED:
        return _stalled(signs)
    if named is ConsumerState.STARVED:
        return _starved(signs)
    if named is ConsumerState.FALLING_BEHIND:
        return _behind(signs, stream=stream)
    if named is ConsumerState.IDLE and stream and signs.ready > 0:
        return f"Nothing is appended. {_stream_holds(signs)}"
    if named is ConsumerState.IDLE:
        return "Nothing enters and nothing is there."
    return _well(signs, stream=stream)


def _stalled(signs: QueueSigns) -> str:
    again = ""
    if signs.redeliver_rate > 0:
        again = f"; what is delivered, {_rate(signs.deliver_rate)}, is returned and redelivered"
    if signs.ready > 0:
        return f"{_waiting(signs.ready)} and {_holds(signs)}, yet nothing is acknowledged{again}."
    return f"{_sentence(_holds(signs))}, and nothing is acknowledged{again}."


def _starved(signs: QueueSigns) -> str:
    after = ""
    if signs.ack_rate > 0 and signs.unacked > 0:
        after = f"; each is acknowledged after {_span(signs.unacked / signs.ack_rate)}"
    return f"{_waiting(signs.ready)} and {_holds(signs)}{after}: a larger prefetch would let them work on."


def _behind(signs: QueueSigns, *, stream: bool) -> str:
    if stream:
        behind = "" if math.isnan(signs.stream_lag) else f"{_count(signs.stream_lag)} messages "
        return f"The slowest reader is {behind}behind the end, and the distance grows."
    grows = f", {_count(signs.growth)} more a minute" if signs.growth >= 1 else ", and more with each poll"
    pace = ""
    if not math.isnan(signs.publish_rate) and not math.isnan(signs.ack_rate):
        leaves = max(signs.ack_rate, _automatic(signs))
        pace = f": {_rate(signs.publish_rate)} enter and {_rate(leaves)} leave"
    return f"{_waiting(signs.ready + signs.unacked, 'are there', 'is there')}{grows}{pace}."


def _stream_holds(signs: QueueSigns) -> str:
    if math.isnan(signs.ready):
        return "Streams keep messages after they are read."
    messages = "1 message" if signs.ready == 1 else f"{_count(signs.ready)} messages"
    return f"It holds {messages}. Streams keep messages after they are read."


def _well(signs: QueueSigns, *, stream: bool) -> str:
    if stream:
        entered = "" if math.isnan(signs.publish_rate) else f"{_rate(signs.publish_rate)} are appended. "
        return f"{entered}{_stream_holds(signs)}"
    if math.isnan(signs.publish_rate) or math.isnan(signs.ack_rate):
        if signs.ready > 0 and signs.growth <= -1:
            return f"{_waiting(signs.ready)}, {_count(-signs.growth)} fewer a minute."
        return f"{_waiting(signs.ready)}. Rates unknown." if signs.ready > 0 else "Nothing waits."
    leaves = max(signs.ack_rate, _automatic(signs))
    moves = f"{_rate(signs.publish_rate)} enter and {_rate(leaves)} leave"
    if leaves == 0 and signs.unacked > 0:
        return f"{_sentence(_holds(signs))} and {'work' if signs.consumers != 1 else 'works'} on; nothing else waits."
    if signs.ready > 0 and signs.growth <= -1:
        return f"{moves}; {_waiting(signs.ready)}, {_count(-signs.growth)} fewer a minute."
    return f"{moves}; {_waiting(signs.ready) if signs.ready > 0 else 'nothing waits'}."


def _automatic(signs: QueueSigns) -> float:
    """Return what leaves at delivery: with automatic acknowledgement nobody acknowledges."""
    again = 0.0 if math.isnan(signs.redeliver_rate) else signs.redeliver_rate
    return 0.0 if signs.unacked > 0 or math.isnan(signs.deliver_rate) else signs.deliver_rate - again


def _holds(signs: QueueSigns) -> str:
    who = "1 consumer holds" if signs.consumers == 1 else f"{_count(signs.consumers)} consumers hold"
    if math.isnan(signs.prefetch) or signs.prefetch < signs.unacked:
        return f"{who} {_count(signs.unacked)}"
    return f"{who} {_count(signs.unacked)} of {_count(signs.prefetch)}"


def _waiting(number: float, plural: str = "wait", single: str = "waits") -> str:
    return f"1 message {single}" if number == 1 else f"{_count(number)} messages {plural}"


def _sentence(text: str) -> str:
    return text[:1].upper() + text[1:]


def _count(number: float) -> str:
    return "an unknown number of" if math.isnan(number) else f"{round(number):,}"


def _rate(number: float) -> str:
    if math.isnan(number):
        return "an unknown number"
    return f"{number:,.0f}/s" if number == 0 or number >= 99.95 else f"{number:.1f}/s" if number >= 0.1 else "<0.1/s"


def _span(seconds: float) -> str:
    if seconds < 0.9995:
        return f"{max(seconds * 1000, 1):.0f} ms"
    if seconds < _MINUTE_S:
        return f"{seconds:.1f} s"
    return f"{seconds / _MINUTE_S:.0f} min" if seconds < _HOUR_S else f"{seconds / _HOUR_S:.0f} h"

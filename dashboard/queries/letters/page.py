"""The callout that explains how a peek would read a queue. Reads no messages."""

from __future__ import annotations

import datetime as dt
from dataclasses import dataclass, replace
from typing import Final

from brokers.messages.look import prepare, with_live_counts
from brokers.messages.look_plan import Method, QueueFacts, WayToLook
from brokers.messages.look_plan import plan as plan_of
from brokers.messages.look_words import is_harmless, words
from brokers.messages.streams import Start
from brokers.messages.unacked import HOW_TO_FREE, describe_held, held_by_consumers
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker

USUAL: Final = 500
# More messages than this are not read at once by a page: the user waits for them.
MOST: Final = 50_000
_STEPS: Final = (100, USUAL, 2_000, 10_000)


@dataclass(frozen=True, slots=True)
class LookCallout:
    """The callout above a queue's messages. `look_off` and `take_off`: why a button is disabled, empty if it works.

    `ready` is None if the broker didn't tell it. `counts`: choices of how many to read, with their words.
    `stream`: reading can begin at any offset or time. `unasked`: the broker can't be asked, and the title says why.
    `held`: messages that its `consumers` hold, which can't be read. `harmless`: a peek needs no warning.
    """

    tone: str
    title: str
    detail: str
    wanted: int
    ready: int | None = None
    look_off: str = ""
    take_off: str = ""
    take_first: bool = False
    counts: tuple[tuple[int, str], ...] = ()
    stream: bool = False
    unasked: bool = False
    held: int = 0
    consumers: int = 0
    harmless: bool = False

    @property
    def held_note(self) -> str:
        """The note on messages that consumers hold, empty if there are none."""
        return f"{describe_held(self.held)} Warren can't read them. {HOW_TO_FREE}" if self.held else ""

    @property
    def off(self) -> tuple[str, ...]:
        """The reasons to say beside the buttons, each once."""
        return tuple(dict.fromkeys(filter(None, (self.look_off, self.take_off))))

    @property
    def can_look(self) -> bool:
        """There are messages to peek at, and nothing stands in the way."""
        return not self.look_off and self.ready != 0

    @property
    def is_safe(self) -> bool:
        """Whether a peek is possible and can start without showing this callout first."""
        return self.can_look and self.harmless

    @property
    def letters(self) -> int:
        """How many messages the buttons name."""
        return self.wanted if self.ready is None else min(self.wanted, self.ready)


def look_callout(
    broker: Broker, vhost: str, queue: str, number: int, missing: str, *, sees_all_vhosts: bool
) -> LookCallout:
    """Query the broker for how the queue can be read now. `missing`: why the user may not peek, or empty.

    `sees_all_vhosts`: the user may see the broker's error messages, which can include its host.
    """
    try:
        info, plan = prepare(broker, vhost, queue, number, raise_limit=True)
    except BrokerError as error:
        title, detail = (error.sentence, error.remedy) if sees_all_vhosts else (f"Could not query {broker.name}.", "")
        return LookCallout("critical", title, detail, number, look_off=title, take_off=title, unasked=True)
    if plan.method in {Method.REFUSE, Method.OFFSET}:
        return of_plan(info.facts, plan, queue, missing)
    facts = with_live_counts(broker, vhost, queue, info).facts
    held = held_by_consumers(broker, vhost, queue, info.record, facts.ready, facts.consumers)
    return replace(of_plan(facts, plan_of(facts), queue, missing), held=held, consumers=facts.consumers)


def of_plan(facts: QueueFacts, plan: WayToLook, queue: str, missing: str = "") -> LookCallout:
    """Return the callout for a plan. Pure."""
    wording = words(plan, facts, queue)
    look_off = take_off = missing
    if not missing and facts.ready == 0:
        look_off = take_off = "No messages are ready."
    elif not missing:
        look_off, take_off = _off(plan, facts)
    return LookCallout(
        tone=_tone(plan),
        title=wording.title,
        detail=wording.detail,
        wanted=facts.wanted,
        ready=facts.ready,
        look_off=look_off,
        take_off=take_off,
        take_first=plan.method is Method.TAKE,
        counts=_counts(facts),
        stream=plan.method is Method.OFFSET,
        harmless=is_harmless(plan),
    )


def wanted_of(text: str, usual: int = USUAL) -> int:
    """Read how many messages are wanted; the usual number for what is none."""
    return min(MOST, max(1, count_of(text, usual)))


def count_of(text: str, otherwise: int = 0) -> int:
    """Read a number of messages."""
    digits = text.strip()
    return int(digits) if digits.isascii() and digits.isdigit() and len(digits) < 12 else otherwise


def start_of(text: str, zone: dt.tzinfo) -> Start:
    """Read where to begin in a stream: `first`, `last`, an offset, or a time of the zone. Raises ValueError."""
    text = text.strip()
    if text in {"", "first"}:
        return None
    if text == "last":
        return "last"
    if text.isascii() and text.isdigit() and len(text) < 19:
        return int(text)
    at = dt.datetime.fromisoformat(text)
    return at if at.tzinfo else at.replace(tzinfo=zone)


def _tone(plan: WayToLook) -> str:
    return {Method.TAKE: "critical", Method.REFUSE: "warning", Method.OFFSET: "ok"}.get(plan.method, "notice")


def _off(plan: WayToLook, facts: QueueFacts) -> tuple[str, str]:
    if plan.method is Method.REFUSE:
        return ("The queue can't be read right now.",) * 2
    if plan.method is Method.OFFSET:
        return "", "Messages can't be removed from a stream, so they can't be archived."
    if plan.method is Method.TAKE and facts.highest_count is None:
        return "Peeking is disabled: these messages may have no redeliveries left.", ""
    if plan.method is Method.TAKE:
        limit = f" of {facts.delivery_limit}" if facts.delivery_limit and facts.delivery_limit > 0 else ""
        return f"Peeking is disabled: {plan.returns_left or 0}{limit} redeliveries are left.", ""
    return "", ""


def _counts(facts: QueueFacts) -> tuple[tuple[int, str], ...]:
    ready = facts.ready
    steps = [step for step in _STEPS if ready is None or step < ready]
    if facts.wanted not in steps and (ready is None or facts.wanted < ready):
        steps = sorted((*steps, facts.wanted))
    choices = [(step, f"{step:,}") for step in steps]
    if ready:
        most = min(ready, MOST)
        choices.append((most, f"all {ready:,}" if most == ready else f"{most:,}"))
    return tuple(choices)

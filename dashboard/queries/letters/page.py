"""How the letters of a queue can be read, as its page says it before the button. Reads no letter."""

from __future__ import annotations

import datetime as dt
import logging
from dataclasses import dataclass, replace
from typing import Final

from brokers.messages.facts import QueueInfo, address_of
from brokers.messages.look import count, prepare
from brokers.messages.look_plan import Method, QueueFacts, WayToLook
from brokers.messages.look_plan import plan as plan_of
from brokers.messages.look_words import words
from brokers.messages.streams import Start
from brokers.messages.unacked import HOW_TO_FREE, describe_held, held_by_consumers
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)

USUAL: Final = 500
# More letters than this are not read at once by a page: the person waits for them.
MOST: Final = 50_000
_COUNT_WITHIN_S: Final = 3.0
_STEPS: Final = (100, USUAL, 2_000, 10_000)


@dataclass(frozen=True, slots=True)
class LookCallout:
    """The callout above a queue's letters. `look_off` and `take_off`: why a button is disabled, empty where it works.

    `ready` is None where the broker didn't tell it. `counts`: choices of how many to read, with their words.
    `stream`: reading can begin at any offset or time. `unasked`: the broker can't be asked, and the title says why.
    `held`: messages that its `consumers` hold, which can't be read.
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
        """There are letters to look at, and nothing stands in the way."""
        return not self.look_off and self.ready != 0

    @property
    def letters(self) -> int:
        """How many letters the buttons name."""
        return self.wanted if self.ready is None else min(self.wanted, self.ready)


def look_callout(
    broker: Broker, vhost: str, queue: str, number: int, missing: str, *, sees_all_vhosts: bool, letters: bool = True
) -> LookCallout:
    """Ask the broker how letters can be read now. `missing`: why this person may not, empty where they may.

    `sees_all_vhosts`: they see all of the broker, and so the sentences of its errors, which can name its address.
    `letters`: the queue's messages are called so.
    """
    try:
        info, plan = prepare(broker, vhost, queue, number, raise_limit=True)
    except BrokerError as error:
        title, detail = (
            (error.sentence, error.remedy) if sees_all_vhosts else (f"{broker.name} can't be asked now.", "")
        )
        return LookCallout("critical", title, detail, number, look_off=title, take_off=title, unasked=True)
    facts = info.facts
    if plan.method in {Method.REFUSE, Method.OFFSET}:
        return of_plan(facts, plan, queue, missing, letters=letters)
    ready, consumers = _count(broker, vhost, queue, info)
    if ready is None:
        consumers = facts.consumers
    else:
        facts = replace(facts, ready=ready)
        plan = plan_of(facts)
    held = held_by_consumers(broker, vhost, queue, info.record, ready, consumers)
    return replace(of_plan(facts, plan, queue, missing, letters=letters), held=held, consumers=consumers)


def _count(broker: Broker, vhost: str, queue: str, info: QueueInfo) -> tuple[int | None, int]:
    """Count ready messages and consumers now: the management API is some seconds late."""
    try:
        with connect(address_of(broker, vhost, info), "Warren: count letters", timeout=_COUNT_WITHIN_S) as connection:
            return count(connection, queue)
    except BrokerError as error:
        logger.info("The letters of %s are not counted: %s", queue, error.sentence)
        return None, 0


def of_plan(facts: QueueFacts, plan: WayToLook, queue: str, missing: str = "", *, letters: bool = True) -> LookCallout:
    """Return a plan as the page says it. Pure."""
    wording = words(plan, facts, queue, letters=letters)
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
    )


def wanted_of(text: str, usual: int = USUAL) -> int:
    """Read how many letters are wanted; the usual number for what is none."""
    return min(MOST, max(1, count_of(text, usual)))


def count_of(text: str, otherwise: int = 0) -> int:
    """Read a number of letters."""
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
        return ("The queue can't be read now.",) * 2
    if plan.method is Method.OFFSET:
        return "", "A stream keeps its messages, so none are taken."
    if plan.method is Method.TAKE and facts.highest_count is None:
        return "Look and return is off: nothing here may have a return left.", ""
    if plan.method is Method.TAKE:
        limit = f" of {facts.delivery_limit}" if facts.delivery_limit and facts.delivery_limit > 0 else ""
        return f"Look and return is off: {plan.returns_left or 0}{limit} returns are left.", ""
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

"""Builds the notice that explains how peeking would affect a queue, without reading any messages."""

from dataclasses import dataclass, replace
from typing import Final

from brokers.core.units.counts import parse_whole_count
from brokers.messages.reading.peek.reach import plan_scan
from brokers.messages.reading.queues.descriptions import describe_peek, is_peek_harmless
from brokers.messages.reading.queues.planning import PeekMethod, PeekPlan, QueueProperties
from brokers.messages.reading.queues.unacked import (
    HOW_TO_FREE,
    count_messages_held_by_consumers,
    describe_unacked_messages,
)
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker

USUAL: Final = 500
# The most messages that a page reads at once, because the user has to wait for them.
MOST: Final = 100_000
_STEPS: Final = (100, USUAL, 2_000, 10_000)


@dataclass(frozen=True, slots=True)
class PeekNotice:
    """The notice above a queue's messages that explains how peeking would affect the queue.

    - `why_no_peek`: why the Peek button is disabled, or empty if it is enabled.
    - `why_no_archive`: the same for the Archive button.
    - `ready`: the number of ready messages, or None if the broker didn't report it.
    - `counts`: the (number, label) choices for how many messages to read.
    - `readable`: the number of messages that a peek would read.
    - `shortfall`: why a scan would stop early, or empty if it wouldn't.
    - `held`: the number of unacked messages, which can't be read.
    - `stream`: whether the queue is a stream, so that reading can start at any offset or time.
    - `unasked`: whether the request to the broker failed.
    - `harmless`: whether a peek can start without a warning.
    - `harmless_with_policy`: the same, if the user has accepted a temporary policy.
    """

    tone: str
    title: str
    detail: str
    wanted: int
    ready: int | None = None
    why_no_peek: str = ""
    why_no_archive: str = ""
    must_archive: bool = False
    counts: tuple[tuple[int, str], ...] = ()
    stream: bool = False
    unasked: bool = False
    held: int = 0
    consumers: int = 0
    harmless: bool = False
    harmless_with_policy: bool = False
    readable: int = 0
    shortfall: str = ""

    @property
    def unacked_messages_note(self) -> str:
        return f"{describe_unacked_messages(self.held)} Warren can't read them. {HOW_TO_FREE}" if self.held else ""

    @property
    def disabled_button_reasons(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(filter(None, (self.why_no_peek, self.why_no_archive))))

    @property
    def can_peek(self) -> bool:
        return not self.why_no_peek and self.ready != 0

    def without_archiving(self, missing: str) -> PeekNotice:
        """Disable the Archive button if `missing`, the error for a missing replay permission, is not empty."""
        return replace(self, why_no_archive=self.why_no_archive or missing)

    @property
    def is_safe(self) -> bool:
        """Whether a peek can start immediately, without warning the user first."""
        return self.can_peek and self.harmless

    @property
    def message_count(self) -> int:
        """The number of messages that a peek would read, as shown on the buttons."""
        return self.wanted if self.ready is None else min(self.wanted, self.ready)


def fetch_peek_notice(
    broker: Broker, vhost: str, queue: str, number: int, missing: str, *, sees_all_vhosts: bool
) -> PeekNotice:
    """Query the broker. `missing` is the error message if the user lacks the peek permission, and otherwise empty.

    A broker error can reveal a host name, so the notice includes it only for users who can see all vhosts.
    """
    try:
        (info, plan), reach = plan_scan(broker, vhost, queue, number)
    except BrokerError as error:
        title, detail = (error.detail, error.remedy) if sees_all_vhosts else (f"Could not query {broker.name}.", "")
        return PeekNotice("critical", title, detail, number, why_no_peek=title, why_no_archive=title, unasked=True)
    if plan.method in {PeekMethod.REFUSE, PeekMethod.OFFSET}:
        return build_peek_notice(info.facts, plan, queue, missing)
    facts = info.facts
    held = count_messages_held_by_consumers(broker, vhost, queue, info.record, facts.ready, facts.consumers)
    notice = replace(build_peek_notice(facts, plan, queue, missing), held=held, consumers=facts.consumers)
    if reach.caveat and not reach.reason:
        return replace(notice, detail=f"{notice.detail} {reach.caveat}")
    return notice if notice.must_archive else replace(notice, shortfall=reach.describe())


def build_peek_notice(facts: QueueProperties, plan: PeekPlan, queue: str, missing: str = "") -> PeekNotice:
    wording = describe_peek(plan, facts, queue)
    why_no_peek = why_no_archive = missing
    if not missing and facts.ready == 0:
        why_no_peek = why_no_archive = "No messages are ready."
    elif not missing:
        why_no_peek, why_no_archive = _explain_why_buttons_are_disabled(plan, facts)
    return PeekNotice(
        tone=_get_notice_severity(plan),
        title=wording.title,
        detail=wording.detail,
        wanted=facts.wanted,
        ready=facts.ready,
        why_no_peek=why_no_peek,
        why_no_archive=why_no_archive,
        must_archive=plan.method is PeekMethod.ARCHIVE,
        counts=_build_message_count_choices(facts),
        stream=plan.method is PeekMethod.OFFSET,
        harmless=is_peek_harmless(plan),
        harmless_with_policy=is_peek_harmless(plan, allow_policy=True),
        readable=plan.messages if facts.ready is None else min(plan.messages, facts.ready),
    )


def parse_peek_count(text: str, usual: int = USUAL) -> int:
    """Clamp the number to the allowed range. Return `usual` if the text is invalid."""
    return min(MOST, max(1, parse_message_count(text, usual)))


def parse_message_count(text: str, otherwise: int = 0) -> int:
    """Parse a number of messages, returning `otherwise` if the text is invalid."""
    try:
        count = parse_whole_count(text)
    except ValueError:
        return otherwise
    return count if 0 <= count < 10**11 else otherwise


def _get_notice_severity(plan: PeekPlan) -> str:
    if plan.may_archive_all:
        return "warning"
    return {PeekMethod.ARCHIVE: "critical", PeekMethod.REFUSE: "warning", PeekMethod.OFFSET: "ok"}.get(
        plan.method, "notice"
    )


def _explain_why_buttons_are_disabled(plan: PeekPlan, facts: QueueProperties) -> tuple[str, str]:
    if plan.method is PeekMethod.REFUSE:
        return ("The queue can't be read right now.",) * 2
    if plan.method is PeekMethod.OFFSET:
        return "", "Messages can't be removed from a stream, so they can't be archived."
    if plan.method is PeekMethod.ARCHIVE and facts.highest_count is None:
        return "Peeking is disabled: these messages may have no redeliveries left.", ""
    if plan.method is PeekMethod.ARCHIVE:
        limit = f" of {facts.delivery_limit}" if facts.delivery_limit and facts.delivery_limit > 0 else ""
        return f"Peeking is disabled: {plan.returns_left or 0}{limit} redeliveries are left.", ""
    return "", ""


def _build_message_count_choices(facts: QueueProperties) -> tuple[tuple[int, str], ...]:
    ready = facts.ready
    steps = [step for step in _STEPS if ready is None or step < ready]
    if facts.wanted not in steps and (ready is None or facts.wanted < ready):
        steps = sorted((*steps, facts.wanted))
    choices = [(step, f"{step:,}") for step in steps]
    if ready:
        most = min(ready, MOST)
        choices.append((most, f"all {ready:,}" if most == ready else f"{most:,}"))
    return tuple(choices)

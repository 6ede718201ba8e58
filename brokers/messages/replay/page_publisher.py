"""Publishing a page of letters, and hearing what the target says of each."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from brokers.messages.replay.ledger import LetterOutcome
from brokers.messages.replay.outgoing import Outgoing, key_of
from brokers.messages.replay.page import Page, PageLetter
from brokers.rabbitmq.amqp.channel import Channel, ReturnedMessage
from brokers.rabbitmq.errors import BrokerError, ForbiddenError

_PRECONDITION_FAILED = 406


class Flight:
    """Publishes pages, one after the other. `proved`: the target has confirmed something.

    `judge_nack` returns the outcome of a message that the target nacked.
    """

    def __init__(self, channel: Channel, judge_nack: Callable[[PageLetter], LetterOutcome]) -> None:
        self._judge_nack = judge_nack
        self.channel = channel
        self.connection = channel.connection
        self.proved = False
        self._under_way: dict[int, PageLetter] = {}

    def __len__(self) -> int:
        return len(self._under_way)

    def publish(self, page: Page) -> int:
        """Publish the letters of a page that are meant to go, and return how many these are.

        Where it raises BrokerError, none of them has left.
        """
        going = [letter for letter in page.letters if letter.outcome is LetterOutcome.INTENT]
        for letter in going:
            out, body = letter.outgoing, letter.source.letter.body
            page.last_tag = self.channel.publish(out.exchange, out.routing_key, out.properties, body)
            self._under_way[page.last_tag] = letter
        page.published = True
        return len(going)

    def awaits(self, page: Page) -> bool:
        """Tell whether a letter of a page, or of one before it, has no confirm yet."""
        return next(iter(self._under_way), page.last_tag + 1) <= page.last_tag

    def hear(self) -> None:
        """Take in what the target said. Raises BrokerError where its channel has ended."""
        channel = self.channel
        while channel.returned:
            self._returned(channel.returned.popleft())
        while channel.confirms:
            confirm = channel.confirms.popleft()
            for tag in confirm.covers(self._under_way):
                self._confirmed(tag, ok=confirm.ok)
        if channel.error is not None:
            raise channel.error

    def give_up(self) -> None:
        """Wait for nothing any more: letters without a confirm are in doubt, unless none of them can have arrived."""
        letters = list(self._under_way.values())
        error, outgoing = self.channel.error, [letter.outgoing for letter in letters]
        refused = _one_refused(error, outgoing) or (not self.proved and _all_refused(error, outgoing))
        for letter in letters:
            if letter.outcome is LetterOutcome.INTENT:
                letter.outcome = LetterOutcome.REFUSED if refused else LetterOutcome.DOUBT
        self._under_way.clear()

    def _returned(self, returned: ReturnedMessage) -> None:
        key = key_of(returned.properties)
        for letter in self._under_way.values():
            if letter.outgoing.key == key and letter.outcome is LetterOutcome.INTENT:
                letter.outcome = LetterOutcome.UNROUTABLE
                return

    def _confirmed(self, tag: int, *, ok: bool) -> None:
        letter = self._under_way.pop(tag, None)
        if letter is None:
            return
        self.proved = True
        if letter.outcome is LetterOutcome.INTENT:
            letter.outcome = LetterOutcome.SENT if ok else self._judge_nack(letter)


def _all_refused(error: BrokerError | None, under_way: Sequence[Outgoing]) -> bool:
    """Tell whether an error says that nobody may publish to the exchange that all letters under way go to."""
    return (
        isinstance(error, ForbiddenError)
        and "access to exchange" in error.sentence
        and len({outgoing.exchange for outgoing in under_way}) == 1
    )


def _one_refused(error: BrokerError | None, under_way: Sequence[Outgoing]) -> bool:
    """Tell whether an error is about the only letter under way: what the broker does not take, it puts in no queue."""
    return error is not None and error.status == _PRECONDITION_FAILED and len(under_way) == 1

"""Whether a replay takes a letter. Pure."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Mapping, Sequence

from brokers.messages.death_history import with_deaths
from brokers.messages.groups import group
from brokers.messages.identity import digest_of
from brokers.messages.replay.spec import ChosenLetters
from brokers.messages.text_search import forms_of
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.fields import CodecError, Field
from brokers.rabbitmq.amqp.properties import headers_of
from brokers.rabbitmq.deaths import came_from, deaths


class LetterFilter:
    """Answers letter by letter, in the queue's order: a digest that is asked for once takes one of several copies."""

    def __init__(self, selection: ChosenLetters) -> None:
        self._selection = selection
        self._digests = Counter(bytes.fromhex(text) for text in selection.digests)
        self._left = Counter(self._digests)
        self._texts = forms_of(selection.text)

    @property
    def by_digest(self) -> bool:
        """Tell whether single letters were chosen."""
        return bool(self._selection.digests)

    def spend(self, digest: bytes) -> bool:
        """Count a letter that a replay sends, or sent before; False where no more of its copies were chosen."""
        self._left[digest] -= 1
        return not self.by_digest or self._left[digest] >= 0

    def takes(self, letter: Delivery) -> bool:
        """Tell whether a letter is among those that were chosen."""
        chosen = self._selection
        if chosen.all:
            return True
        if chosen.digests and not self._asked_for(letter):
            return False
        if chosen.text and not any(text in letter.body or text in letter.properties for text in self._texts):
            return False
        by_death = chosen.reason, chosen.source_queue, chosen.died_after, chosen.died_before
        if any((chosen.headers, chosen.routing_key, *by_death)) and not self._by_headers(letter):
            return False
        return not chosen.groups or group(letter.properties, letter.body).key in chosen.groups

    def _asked_for(self, letter: Delivery) -> bool:
        digest = digest_of(letter)
        if self._digests[digest] <= 0:
            return False
        self._digests[digest] -= 1
        return True

    def _by_headers(self, letter: Delivery) -> bool:
        chosen = self._selection
        try:
            headers = with_deaths(headers_of(letter.properties))
        except CodecError:
            headers = ()
        if chosen.routing_key:
            origin = came_from(headers)
            if (origin.routing_key if origin else letter.routing_key) != chosen.routing_key.encode():
                return False
        texts = {name.decode(errors="replace"): as_text(field) for name, field in headers}
        if any(texts.get(name) != value for name, value in chosen.headers.items()):
            return False
        if not (chosen.reason or chosen.source_queue or chosen.died_after or chosen.died_before):
            return True
        died = deaths(headers)
        if not died:
            return False
        last = died[-1]
        return (
            (not chosen.reason or last.reason == chosen.reason)
            and (not chosen.source_queue or died[0].queue == chosen.source_queue)
            and (chosen.died_after is None or (last.time or 0) >= chosen.died_after)
            and (chosen.died_before is None or (last.time or int(time.time())) < chosen.died_before)
        )


class FormerKeys:
    """Replay keys, by digest (hex), of letters that were perhaps sent before. Letters that are alike have one each."""

    def __init__(self, keys: Mapping[str, Sequence[str]]) -> None:
        self._left = {bytes.fromhex(digest): list(former) for digest, former in keys.items()}

    def spend(self, digest: bytes, key: bytes) -> None:
        """Note that a letter bears a key already."""
        left, used = self._left.get(digest, []), key.decode(errors="replace")
        if used in left:
            left.remove(used)

    def take(self, digest: bytes) -> str:
        """Return the key of the next letter with a digest; empty where it is to have a new one."""
        left = self._left.get(digest)
        return left.pop(0) if left else ""


def as_text(field: Field) -> str:
    """Return a header's value as text, as a filter compares it."""
    value = field.value
    if isinstance(value, bytes):
        return value.decode(errors="replace")
    if isinstance(value, bool):
        return "true" if value else "false"
    return "" if value is None else str(value)

"""The form that starts a replay: what a person enters, checked field by field. Pure."""

from __future__ import annotations

import math
from dataclasses import dataclass, field, fields

from django.http import QueryDict

from brokers.messages.replay.spec import ChosenLetters
from brokers.registry.models import Broker
from dashboard.acting.replay_request import MOST_A_SECOND, RATE_SENTENCE, Away, ReplayRequest

_MOST_LETTERS = 10_000
_LARGEST = 2**53
_DIGEST_LENGTH = 32
_TARGETS = frozenset({"own_queue", "origin", "queue", "exchange", "inbox", "nowhere"})


@dataclass(frozen=True, slots=True)
class EnteredReplay:
    """The fields as text. `to`: one of _TARGETS. `to_broker` is a number; blank: the same.

    `inbox`, if not blank: letters that Warren took out of the queue.
    """

    vhost: str = ""
    queue: str = ""
    to: str = "own_queue"
    to_queue: str = ""
    to_exchange: str = ""
    key: str = ""
    to_broker: str = ""
    to_vhost: str = ""
    first: str = ""
    rate: str = ""
    canary: str = ""
    stop_after: str = ""
    reason: str = ""
    routing_key: str = ""
    source_queue: str = ""
    header: str = ""
    header_value: str = ""
    text: str = ""
    inbox: str = ""
    often: str = ""
    groups: tuple[str, ...] = ()
    digests: tuple[str, ...] = ()

    @property
    def narrows(self) -> bool:
        """Tell whether letters are chosen by what they hold."""
        return bool(self.reason or self.routing_key or self.source_queue or self.header or self.text)


@dataclass(slots=True)
class _NumberReader:
    errors: dict[str, str] = field(default_factory=dict)

    def count(self, name: str, text: str) -> int | None:
        """Read a count of 1 or more; blank is none."""
        if not text:
            return None
        digits = text.replace(",", "")
        if digits.isascii() and digits.isdigit() and len(digits) < 17 and 1 <= int(digits) <= _LARGEST:
            return int(digits)
        self.errors[name] = "Enter a whole number of 1 or more."
        return None

    def rate(self, name: str, text: str) -> float | None:
        """Read letters a second; blank is as fast as possible."""
        rate = rate_of(text)
        if rate is None or 0 < rate <= MOST_A_SECOND:
            return rate
        self.errors[name] = RATE_SENTENCE
        return None


def rate_of(text: str) -> float | None:
    """Return letters a second as they were entered, None for a blank field, NaN for what is no number."""
    if not text.strip():
        return None
    try:
        return float(text)
    except ValueError:
        return math.nan


def read(posted: QueryDict) -> EnteredReplay:
    """Return the fields of a form, or of the address that leads to it (`group`, `digest` several times)."""
    texts = {
        field.name: (posted.get(field.name, "") or "").replace("\x00", "")
        for field in fields(EnteredReplay)
        if field.name not in {"groups", "digests"}
    }
    numbers = {name: texts[name].strip() for name in ("first", "rate", "canary", "stop_after", "to_broker")}
    to = texts["to"] if texts["to"] in _TARGETS else "own_queue"
    return EnteredReplay(
        **{**texts, **numbers, "to": to},
        groups=tuple(posted.getlist("group")[:_MOST_LETTERS]),
        digests=tuple(posted.getlist("digest")[:_MOST_LETTERS]),
    )


def ask(entered: EnteredReplay, to_broker: Broker | None) -> tuple[ReplayRequest, dict[str, str]]:
    """Return what is asked for, and a sentence for each field that can't be used."""
    numbers = _NumberReader()
    away: Away = "inbox" if entered.to == "inbox" else "nowhere" if entered.to == "nowhere" else ""
    if entered.to == "queue" and not entered.to_queue:
        numbers.errors["to_queue"] = "Enter the queue's name."
    if entered.header_value and not entered.header:
        numbers.errors["header"] = "Enter the header's name."
    if any(len(digest) != _DIGEST_LENGTH or not set(digest) <= set("0123456789abcdef") for digest in entered.digests):
        numbers.errors["digests"] = "These letters can no longer be identified. Select them again."
    request = ReplayRequest(
        vhost=entered.vhost,
        queue=entered.queue,
        to_queue=entered.to_queue if entered.to == "queue" else None,
        to_exchange=entered.to_exchange if entered.to == "exchange" else None,
        to_own_queue=entered.to == "own_queue",
        away=away,
        key=(entered.key or None) if entered.to == "exchange" else None,
        to_vhost=None if away else entered.to_vhost or None,
        to_broker=None if away else to_broker,
        first=numbers.count("first", entered.first),
        rate=numbers.rate("rate", entered.rate),
        canary=numbers.count("canary", entered.canary) or 0,
        stop_after=numbers.count("stop_after", entered.stop_after),
        select=ChosenLetters(
            digests=entered.digests if "digests" not in numbers.errors else (),
            groups=entered.groups,
            headers={entered.header: entered.header_value} if entered.header else {},
            routing_key=entered.routing_key,
            reason=entered.reason,
            source_queue=entered.source_queue,
            text=entered.text,
        ),
        inbox=bool(entered.inbox),
        often=bool(entered.often),
    )
    return request, numbers.errors

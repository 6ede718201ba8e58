"""Bindings that a message missed, and by how little. Pure."""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from difflib import SequenceMatcher
from typing import Any

from brokers.rabbitmq.amqp.fields import Table
from brokers.rabbitmq.header_bindings import as_api_json, compared, requires_all, same
from brokers.rabbitmq.routing import Destination, Hop
from brokers.rabbitmq.routing_keys import MANY, ONE, words_of
from brokers.topology.reading import Topology

_SHOWN = 3
# Of bindings that lack as much, so many are compared letter by letter.
_COMPARED = 200
_ORDINALS = ("first", "second", "third", "fourth", "fifth", "sixth", "seventh", "eighth", "ninth", "tenth")


@dataclass(frozen=True, slots=True)
class Miss:
    """A binding that did not match: `why` is a sentence."""

    exchange: str
    place: Destination
    why: str


def misses(
    topology: Topology, exchanges: Iterable[str], keys: tuple[str, ...], headers: Table, hops: Iterable[Hop]
) -> tuple[Miss, ...]:
    """Return the bindings of these exchanges that a message missed by least, each with the reason."""
    router = topology.router
    reached = {hop.place.name for hop in hops}
    sent = as_api_json(headers, old=router.old)
    candidates: list[tuple[int, str, Miss]] = []
    for exchange in exchanges:
        kind = router.type_of(exchange)
        places = router.bound(exchange) if exchange else [Destination(name, True, name) for name in topology.queues]
        for place in places if kind in {"direct", "topic", "headers"} else ():
            if place.name in reached:
                continue
            if kind == "headers":
                lacks, why = _headers(place, sent, old=router.old)
            elif kind == "topic":
                lacks, why = _words(place.key, keys[0])
            else:
                lacks, why = 1, f"The routing key is {keys[0] or 'empty'}."
            candidates.append((lacks, why, Miss(exchange, place, why)))
    nearest = heapq.nsmallest(_COMPARED, candidates, key=lambda candidate: candidate[0])
    alike = SequenceMatcher(None, "", keys[0].lower(), autojunk=False)

    def far(candidate: tuple[int, str, Miss]) -> tuple[int, float]:
        alike.set_seq1(candidate[2].place.key.lower())
        return candidate[0], -alike.ratio()

    return tuple(candidate[2] for candidate in sorted(nearest, key=far)[:_SHOWN])


def _words(pattern: str, key: str) -> tuple[int, str]:
    """Say in how many words a key differs from a topic binding's pattern, and where first."""
    bound, sent = words_of(pattern), words_of(key)
    many = [at for at, word in enumerate(bound) if word == MANY]
    head, tail = (bound[: many[0]], bound[many[-1] + 1 :]) if many else (bound, ())
    least = len(bound) - len(many)
    if len(sent) < least or (not many and len(sent) > least):
        needs = f"{least} or more" if many else str(least)
        return abs(len(sent) - least) + 1, f"The key has {_count(len(sent))}, and the pattern needs {needs}."
    first = len(sent) - len(tail)
    pairs = [*enumerate(head), *enumerate(tail, first)]
    wrong = [(at, word) for at, word in pairs if word not in {ONE, sent[at]}]
    if not wrong:
        return 1, "The words between the # signs differ."
    at, word = wrong[0]
    return len(wrong), f"The {_ordinal(at)} word is {sent[at] or 'empty'}, not {word or 'empty'}."


def _headers(place: Destination, sent: Mapping[str, Any], *, old: bool) -> tuple[int, str]:
    """Say how many headers a message lacks for a binding of a headers exchange, and which is the first."""
    named = compared(place.arguments)
    if not named:
        return 1000, "This binding uses x-match any without any headers, so it never matches."
    lacking = [name for name, value in named.items() if name not in sent or not same(value, sent[name], old=old)]
    name = lacking[0]
    count = len(lacking) if requires_all(place.arguments) else 1
    if name not in sent:
        return count, f"The header {name} is missing."
    return count, f"The header {name} is {_value(sent[name])}, not {_value(named[name])}."


def _value(value: object) -> str:
    return f"{value}"[:80] or "empty"


def _count(words: int) -> str:
    return "1 word" if words == 1 else f"{words} words"


def _ordinal(at: int) -> str:
    return _ORDINALS[at] if at < len(_ORDINALS) else f"{at + 1}th"

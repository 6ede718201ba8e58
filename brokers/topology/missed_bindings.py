"""Finds the bindings that a message almost matched, and explains why they didn't match."""

import heapq
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from difflib import SequenceMatcher
from typing import Any

from brokers.core.units.plurals import pluralize
from brokers.rabbitmq.amqp.fields import Table
from brokers.rabbitmq.routing.header_bindings import (
    does_header_match_argument,
    get_arguments_to_match,
    headers_to_api_json,
    must_match_all_headers,
)
from brokers.rabbitmq.routing.keys import MANY, ONE, split_key_into_words
from brokers.rabbitmq.routing.simulation import Destination, Hop
from brokers.topology.reading import Topology

_SHOWN = 3
# Only this many of the closest bindings are also ranked by string similarity.
_COMPARED = 200
_ORDINALS = ("first", "second", "third", "fourth", "fifth", "sixth", "seventh", "eighth", "ninth", "tenth")


@dataclass(frozen=True, slots=True)
class NearMiss:
    """A binding that didn't match the message. `why` is the explanation."""

    exchange: str
    place: Destination
    why: str


def find_almost_matching_bindings(
    topology: Topology, exchanges: Iterable[str], keys: tuple[str, ...], headers: Table, hops: Iterable[Hop]
) -> tuple[NearMiss, ...]:
    """Return the bindings of these exchanges that came closest to matching, each with an explanation."""
    router = topology.router
    reached = {hop.place.name for hop in hops}
    sent = headers_to_api_json(headers, old=router.old)
    candidates: list[tuple[int, NearMiss]] = []
    for exchange in exchanges:
        kind = router.get_exchange_type(exchange)
        places = (
            router.get_destinations(exchange)
            if exchange
            else [Destination(name, True, name) for name in topology.queues]
        )
        for place in places if kind in {"direct", "topic", "headers"} else ():
            # Bindings and queues are read separately, so a binding's queue may have been deleted in between.
            if place.name in reached or (place.is_queue and place.name not in topology.queues):
                continue
            if kind == "headers":
                lacks, why = _explain_header_mismatch(place, sent, old=router.old)
            elif kind == "topic":
                lacks, why = _explain_topic_mismatch(place.key, keys[0])
            else:
                lacks, why = 1, f"The routing key is {keys[0] or 'empty'}."
            candidates.append((lacks, NearMiss(exchange, place, why)))
    nearest = heapq.nsmallest(_COMPARED, candidates, key=lambda candidate: candidate[0])
    alike = SequenceMatcher(None, "", keys[0].lower(), autojunk=False)

    def compute_mismatch_score(candidate: tuple[int, NearMiss]) -> tuple[int, float]:
        alike.set_seq1(candidate[1].place.key.lower())
        return candidate[0], -alike.ratio()

    return tuple(candidate[1] for candidate in sorted(nearest, key=compute_mismatch_score)[:_SHOWN])


def _explain_topic_mismatch(pattern: str, key: str) -> tuple[int, str]:
    """Return how many words of a routing key don't match a topic binding's pattern, and an explanation."""
    bound, sent = split_key_into_words(pattern), split_key_into_words(key)
    many = [at for at, word in enumerate(bound) if word == MANY]
    head, tail = (bound[: many[0]], bound[many[-1] + 1 :]) if many else (bound, ())
    least = len(bound) - len(many)
    if len(sent) < least or (not many and len(sent) > least):
        needs = f"{least} or more" if many else str(least)
        why = f"The key has {_format_word_count(len(sent))}, and the pattern needs {needs}."
        return abs(len(sent) - least) + 1, why
    first = len(sent) - len(tail)
    pairs = [*enumerate(head), *enumerate(tail, first)]
    wrong = [(at, word) for at, word in pairs if word not in {ONE, sent[at]}]
    if not wrong:
        return 1, "The words between the # signs differ."
    at, word = wrong[0]
    return len(wrong), f"The {_format_ordinal(at)} word is {sent[at] or 'empty'}, not {word or 'empty'}."


def _explain_header_mismatch(place: Destination, sent: Mapping[str, Any], *, old: bool) -> tuple[int, str]:
    """Return how many headers don't match a binding, and an explanation of the first mismatch."""
    named = get_arguments_to_match(place.arguments)
    if not named:
        return 1000, "This binding uses x-match any without any headers, so it never matches."
    lacking = [
        name
        for name, value in named.items()
        if name not in sent or not does_header_match_argument(value, sent[name], old=old)
    ]
    name = lacking[0]
    count = len(lacking) if must_match_all_headers(place.arguments) else 1
    if name not in sent:
        return count, f"The header {name} is missing."
    return count, f"The header {name} is {_format_header_value(sent[name])}, not {_format_header_value(named[name])}."


def _format_header_value(value: object) -> str:
    return f"{value}"[:80] or "empty"


def _format_word_count(words: int) -> str:
    return f"{words} {pluralize('word', words)}"


def _format_ordinal(at: int) -> str:
    return _ORDINALS[at] if at < len(_ORDINALS) else f"{at + 1}th"

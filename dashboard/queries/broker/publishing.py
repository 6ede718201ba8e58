"""What becomes of what is published to a broker: confirms, what waits for one, unroutable messages; churn.

Figures are live; the channels are those of the last reading of the definitions, each with the time of that.
"""

from __future__ import annotations

import datetime as dt
import math
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from brokers.collect.answers.channels import Publisher, Publishers, decode
from brokers.collect.models import PollState
from brokers.measures.registry import measure
from brokers.series.metrics import Kind
from dashboard import formats
from dashboard.cells import Cells
from dashboard.queries.figures import cell_of
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.figures.measure_cells import why_measure
from dashboard.queries.figures.read_time import read_ms, with_read_time

# Channels that the page lists; more are counted.
CHANNELS_SHOWN = 8


@dataclass(frozen=True, slots=True)
class Figure:
    """One line of the card: its label, the key of its cell, and what it means."""

    label: str
    key: str
    tip: str


@dataclass(frozen=True, slots=True)
class ListedChannel:
    """A channel in one of the lists; `figure` is formatted: messages that wait, or messages a second."""

    name: str
    vhost: str
    user: str
    figure: str
    client: str = ""


@dataclass(frozen=True, slots=True)
class Publishing:
    """All that the cards show. `why` says why nothing is known of channels, where it is not."""

    figures: tuple[Figure, ...]
    letters: tuple[Figure, ...]
    churn: tuple[Figure, ...]
    waiting: tuple[ListedChannel, ...] = ()
    bare: tuple[ListedChannel, ...] = ()
    bare_more: int = 0
    read_at: dt.datetime | None = None
    why: str = ""


# Labels and measures, all rates but two; what a vhost's sums don't have is left out for whoever sees only vhosts.
_FIGURES = (
    ("Published", "publish_rate"),
    ("Confirmed", "confirm_rate"),
    ("Confirm gap", "confirm_gap"),
    ("Without confirms", "no_confirm_rate"),
    ("Unconfirmed", "unconfirmed"),
    ("Unconfirmed, worst channel", "unconfirmed_highest"),
    ("Returned", "return_rate"),
    ("Dropped", "drop_rate"),
)
_LETTERS = (
    ("Rejected", "dead_letter_rejected_rate"),
    ("Expired", "dead_letter_expired_rate"),
    ("Queue full", "dead_letter_maxlen_rate"),
    ("Delivery limit", "dead_letter_delivery_limit_rate"),
)
_CHURN = (
    ("Connections opened", "connection_open_rate"),
    ("Connections closed", "connection_close_rate"),
    ("Channels opened", "channel_open_rate"),
    ("Channels closed", "channel_close_rate"),
    ("Queues created", "queue_create_rate"),
    ("Queues deleted", "queue_delete_rate"),
)
_STOCKS = frozenset({"unconfirmed", "unconfirmed_highest"})


def publishing(facts: BrokerFacts, poll: PollState | None, zone: dt.tzinfo) -> tuple[Publishing, Cells]:
    """Return the cards of a broker as one person sees it, and their cells."""
    kind = facts.kind
    cells: Cells = {}
    groups = [_group(facts, kind, lines, cells) for lines in (_FIGURES, _LETTERS, _CHURN)]
    publishers = decode(poll.publishers) if poll is not None else Publishers()
    waiting, bare = publishers.waiting[:CHANNELS_SHOWN], publishers.without_confirms[:CHANNELS_SHOWN]
    cards = Publishing(
        figures=groups[0],
        letters=groups[1],
        churn=groups[2],
        waiting=tuple(map(_waiting, waiting)),
        bare=tuple(map(_bare, bare)),
        bare_more=max(0, (publishers.without_confirms_count or 0) - len(bare)),
        read_at=formats.moment(publishers.at_ms, zone),
        why=publishers.why,
    )
    return cards, cells


def figure(facts: BrokerFacts, kind: Kind, name: str) -> float:
    """Return a measure of all that a person sees of a broker, NaN for *unknown*: derived ones of sums."""
    spec = measure(kind, name)
    if spec is None or spec.compute is None:
        return facts.total(name)
    return float(spec.compute({metric: np.array([facts.total(metric)]) for metric in spec.needs})[0])


def _group(facts: BrokerFacts, kind: Kind, lines: Sequence[tuple[str, str]], cells: Cells) -> tuple[Figure, ...]:
    figures = []
    for label, name in lines:
        spec = measure(kind, name)
        if spec is None:
            continue
        key = f"b.{facts.id}.{name}"
        value = figure(facts, kind, name) if facts.fresh else math.nan
        why = why_measure(kind, name, facts.unknown) or cell_of.why_unknown(facts)
        # The two rates are read a moment apart, so their difference can be slightly negative.
        value = max(value, 0.0) if name == "confirm_gap" and not np.isnan(value) else value
        cell = cell_of.count(value, why) if name in _STOCKS else cell_of.rate(value, why)
        cells[key] = with_read_time(cell, read_ms(facts.snapshot, kind, name))
        figures.append(Figure(label, key, spec.says))
    return tuple(figures)


def _waiting(publisher: Publisher) -> ListedChannel:
    unconfirmed = formats.UNKNOWN if publisher.unconfirmed is None else formats.count(publisher.unconfirmed)
    return ListedChannel(publisher.channel, publisher.vhost, publisher.user or "", unconfirmed, publisher.client)


def _bare(publisher: Publisher) -> ListedChannel:
    rate = formats.UNKNOWN if publisher.rate is None else f"{formats.rate(publisher.rate)}/s"
    return ListedChannel(publisher.channel, publisher.vhost, publisher.user or "", rate, publisher.client)

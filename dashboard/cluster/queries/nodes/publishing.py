"""Builds the broker page's cards for publisher confirms, unroutable messages and churn.

The cards show live metrics and lists of publishing channels. The lists are not live, so they show when they were last
refreshed.
"""

import datetime as dt
import math
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from brokers.core.text import formats
from brokers.metrics.registry import get_metric_definition
from brokers.metrics.series.metrics import Kind
from brokers.polling.models import PollState
from brokers.polling.responses.channels import Publisher, Publishers, decode_publishers
from dashboard.common.metrics import cell_builders
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.common.metrics.metric_cells import explain_why_metric_is_unknown
from dashboard.common.metrics.read_time import add_read_time_to_tooltip, get_metric_last_read_time_ms
from dashboard.core.cells import Cells

# The page lists this many channels and shows a count of the rest.
CHANNELS_SHOWN = 8


@dataclass(frozen=True, slots=True)
class MetricRow:
    """One metric on a card: its label, its key in live updates, and its tooltip."""

    label: str
    key: str
    tip: str


@dataclass(frozen=True, slots=True)
class ListedChannel:
    """A channel in a list of publishers. `figure` is its number of unconfirmed messages, or its publish rate."""

    name: str
    vhost: str
    user: str
    figure: str
    client: str = ""


@dataclass(frozen=True, slots=True)
class PublishingCards:
    """The data for the publishing cards. If channel data is unavailable, `why` gives the reason."""

    figures: tuple[MetricRow, ...]
    dead_letters: tuple[MetricRow, ...]
    churn: tuple[MetricRow, ...]
    waiting: tuple[ListedChannel, ...] = ()
    bare: tuple[ListedChannel, ...] = ()
    bare_more: int = 0
    read_at: dt.datetime | None = None
    why: str = ""


# Labels and metric names. All but two are rates. Users limited to some vhosts see only the metrics that vhosts have.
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
_MESSAGES = (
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


def build_publishing_stats_cards(
    facts: VisibleBrokerState, poll: PollState | None, zone: dt.tzinfo
) -> tuple[PublishingCards, Cells]:
    """Return a broker's publishing cards and their live-updating values."""
    kind = facts.kind
    cells: Cells = {}
    groups = [_build_metric_rows(facts, kind, lines, cells) for lines in (_FIGURES, _MESSAGES, _CHURN)]
    publishers = decode_publishers(poll.publishers) if poll is not None else Publishers()
    waiting, bare = publishers.waiting[:CHANNELS_SHOWN], publishers.without_confirms[:CHANNELS_SHOWN]
    cards = PublishingCards(
        figures=groups[0],
        dead_letters=groups[1],
        churn=groups[2],
        waiting=tuple(map(_build_row_for_channel_awaiting_confirms, waiting)),
        bare=tuple(map(_build_row_for_channel_without_confirms, bare)),
        bare_more=max(0, (publishers.without_confirms_count or 0) - len(bare)),
        read_at=formats.to_datetime(publishers.at_ms, zone),
        why=publishers.why,
    )
    return cards, cells


def compute_metric_total(facts: VisibleBrokerState, kind: Kind, name: str) -> float:
    """Return a metric's total over the visible vhosts, or NaN. A derived metric is computed from its inputs' totals."""
    spec = get_metric_definition(kind, name)
    if spec is None or spec.compute is None:
        return facts.get_metric_total(name)
    return float(spec.compute({metric: np.array([facts.get_metric_total(metric)]) for metric in spec.needs})[0])


def _build_metric_rows(
    facts: VisibleBrokerState, kind: Kind, lines: Sequence[tuple[str, str]], cells: Cells
) -> tuple[MetricRow, ...]:
    figures = []
    for label, name in lines:
        spec = get_metric_definition(kind, name)
        if spec is None:
            continue
        key = f"b.{facts.id}.{name}"
        value = compute_metric_total(facts, kind, name) if facts.has_fresh_data else math.nan
        why = explain_why_metric_is_unknown(kind, name, facts.unknown) or cell_builders.explain_missing_data(facts)
        # The two rates are read a moment apart, so their difference can be slightly negative.
        value = max(value, 0.0) if name == "confirm_gap" and not np.isnan(value) else value
        cell = (
            cell_builders.build_count_cell(value, why) if name in _STOCKS else cell_builders.build_rate_cell(value, why)
        )
        cells[key] = add_read_time_to_tooltip(cell, get_metric_last_read_time_ms(facts.snapshot, kind, name))
        figures.append(MetricRow(label, key, spec.says))
    return tuple(figures)


def _build_row_for_channel_awaiting_confirms(publisher: Publisher) -> ListedChannel:
    unconfirmed = formats.UNKNOWN if publisher.unconfirmed is None else formats.format_count(publisher.unconfirmed)
    return ListedChannel(publisher.channel, publisher.vhost, publisher.user or "", unconfirmed, publisher.client)


def _build_row_for_channel_without_confirms(publisher: Publisher) -> ListedChannel:
    rate = formats.UNKNOWN if publisher.rate is None else f"{formats.format_rate(publisher.rate)}/s"
    return ListedChannel(publisher.channel, publisher.vhost, publisher.user or "", rate, publisher.client)

"""docs/measures.md, written from the registry of measures: `python -m brokers.measures.document > docs/measures.md`.

A test holds the page equal to what this writes, so that no measure is without its line and no line without its measure.
"""

# ruff: noqa: E501  # lines of a Markdown page
from __future__ import annotations

import sys
from collections.abc import Iterator

from brokers.measures.registry import Form, Measure, Over, measures_of
from brokers.series.metrics import Kind

_HEAD = """\
# Measures

Everything that Warren shows, charts, answers by API and exports, by the names that all of these use. `GET /api/v1/measures` has the
same with each formula and origin. This page is written by `python -m brokers.measures.document`.

- *Unknown* is never zero: what a broker does not report, or has not told twice yet, is a gap in a chart, a dash with its reason on
  a page, `null` with its reason in the API.
- A **rate** stands beside its counter: what that grew by, a second, since a reading at least 9 s before. A counter that fell (a
  restart, a channel that vanished) makes it unknown. A broker's and a vhost's counters go on over restarts.
- Growth and drain time look back one or ten minutes, or two steps of a chart if that is longer.
- Of several objects together, measures are added up, and what is computed is computed of sums, unless the table says otherwise.
"""
_TITLES = {
    Kind.BROKER: "Of a broker",
    Kind.NODE: "Of a node",
    Kind.VHOST: "Of a vhost",
    Kind.EXCHANGE: "Of an exchange",
    Kind.QUEUE: "Of a queue",
}
_TOGETHER = {Over.MAX: " (of several: the highest)", Over.MIN: " (of several: the lowest)"}
_VERSIONS = """\
## What a version can't tell

| | what | why |
|---|---|---|
| before 4.0 | counters of each queue and exchange from Prometheus | they came with 4.0: until then the management API is asked, as \
often as its size allows; in between they are unknown |
| before 4.0 | `confirmed`, `returned`, `dropped` of an exchange, and what follows from them | nothing counts them by exchange |
| without Prometheus | `received_confirm`, the dead letters by reason, `confirm_gap` and `no_confirm_rate` of a broker; \
`connections`, `leaders`, `received`, `confirmed` of a node | the management API does not count them |
| since 3.12 MQTT, since 4.0 AMQP 1.0 | all counters of a queue that such clients use, its `time_lag`, and its `consumer_state` \
unless the depth tells it | RabbitMQ counts these protocols by node and not by queue; `uncounted` says what is left out |
| all | counters of what is read from streams by the stream protocol | not counted either; what is published into a stream is \
told from its growth |
| all | `time_lag` by `head_message_timestamp` | of classic queues alone, where publishers set `timestamp`; else from counters |
| all | `prefetch` | unknown where a consumer has no limit, and until the definitions are read again after one came or went |
| all | `capacity`, `message_bytes`, `memory`, `stream_lag`, `unconfirmed` | dear for the broker: asked seldom, and more seldom \
as it grows; the last answer holds until the next |
| all | `consumer_state` | unknown where no figure proves a state: in the first polls of a queue that holds messages, without \
counters, and where nobody is subscribed and the definition is unknown |
| management rates mode `none` | all counters of queues and vhosts by the management API | the broker was set not to count |

The collector's page says for each broker what is unknown there, and why.

## How far a time lag can be trusted

| source | shown as | what it claims |
|---|---|---|
| 0 counters, 1 timestamp of the head, 2 stream offsets | `45 s` | within one tick and 5 % of the age that the oldest message has, or had \
within the last 5 s |
| 3 at least | `> 45 s` | the oldest message is older than what is known of the queue; or anywhere in it, since the queue puts at its tail what is \
returned, or has priorities; or consumers may still hold what a purge left them |
| 4 about | `~ 45 s` | more flowed since the figures were told than they could tell it to within 5 s and 5 %: seldom from 4.0 on, often before \
it, where the counters that the management API has are up to 6 s old, each at a beat of its own |

What no figure shows is not marked: a queue tells its depth every 5 s, so that a purge, what expires, or a consumer that has just begun, shows up to
5 s later. Between two readings of the counters, Warren estimates from the queue's depth when messages came in. Counters of a
large broker are read once a minute or less often: a burst that was consumed as fast as it came then looks like a steady flow.

## The states of consumers

| `consumer_state` | name | when |
|---|---|---|
| 0 | idle | there is nothing to consume: the queue is empty and rests, or its messages wait for their time or are dead letters |
| 1 | ok | what enters leaves, or what waits is being worked off |
| 2 | falling behind | the backlog grows over the last polls though consumers acknowledge, and further than it does of habit |
| 3 | starved by prefetch | messages wait while consumers hold all they may, and only for the time of a round trip |
| 4 | stalled | messages wait, consumers are there, and nothing is acknowledged; redeliveries do not count |
| 5 | stopped | messages wait and nobody is subscribed, nor fetches them with `basic.get` |

A state is named within three polls, seldom four or five, and without a threshold to set: RabbitMQ tells its figures in beats of 5 s that are out of
phase, so one silent reading must be borne out by the queue's depth, or by a second one. With automatic acknowledgement a
delivery counts as an acknowledgement. *Starved by prefetch* alone rests on a fixed measure: consumers that hold one or two messages each have
them for at most 0.2 s, those that hold up to 20 for at most 0.1 s, while what waits keeps them busy for at least a second. A broker can't tell a long way from long work: a consumer that
works 40 ms on each message with a prefetch of one shows the same figures as one that is 40 ms away.
"""


def page() -> str:
    """Return the whole page as Markdown."""
    return "\n".join(_lines())


def _lines() -> Iterator[str]:
    yield _HEAD
    for kind, title in _TITLES.items():
        yield f"## {title}"
        yield ""
        yield "| name | unit | what it says |"
        yield "|---|---|---|"
        rates = {measure.needs[0]: measure.name for measure in measures_of(kind) if measure.form is Form.RATE}
        for measure in measures_of(kind):
            if measure.form is not Form.RATE:
                yield _row(measure, rates.get(measure.name))
        yield ""
    yield _VERSIONS.rstrip()
    yield ""


def _row(measure: Measure, rate: str | None) -> str:
    names = f"`{measure.name}`, `{rate}`" if rate else f"`{measure.name}`"
    formula = f" ({measure.formula})" if measure.form in {Form.DERIVED, Form.STATE} else ""
    return f"| {names} | {measure.unit} | {measure.says}{formula}{_TOGETHER.get(measure.over, '')} |"


if __name__ == "__main__":
    sys.stdout.write(page())

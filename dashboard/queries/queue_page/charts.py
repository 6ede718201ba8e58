"""The charts of a queue's page."""

from __future__ import annotations

from collections.abc import Mapping
from urllib.parse import urlencode

from django.urls import reverse

from brokers.series.metrics import Kind
from dashboard.cells import ChartPoints
from dashboard.charts.address import ChartedMeasure
from dashboard.charts.figures import metrics_of, queue_figures
from dashboard.queries.charts.cards import Charts, charts, live_points
from dashboard.queries.charts.marks import Mark
from dashboard.queries.charts.series import Subject
from dashboard.queries.queue_page.visible_queue import VisibleQueue
from dashboard.queries.queues.addresses import queue_url


def subject_of(queue: VisibleQueue) -> Subject:
    """Return what a queue's charts are read of."""
    return Subject(queue.facts.id, Kind.QUEUE, (queue.slot,), metrics_of(queue_figures()))


def queue_charts(
    queue: VisibleQueue, params: Mapping[str, str], now_ms: int, zone: str, marked: tuple[Mark, ...] = ()
) -> Charts:
    """Return the charts of a queue's page, with notes in time."""
    address = {"vhost": queue.vhost, "name": queue.name}
    points = f"{reverse('pages:queue_points', args=[queue.facts.id])}?{urlencode(address)}"
    return charts(
        subject_of(queue),
        queue_figures(),
        params,
        page_url=queue_url(queue.facts.id, queue.vhost, queue.name),
        points_url=points,
        of=queue.name,
        now_ms=now_ms,
        zone=zone,
        cadence_ms=int(queue.facts.cadence_s * 1000),
        source=ChartedMeasure("", Kind.QUEUE, queue.facts.id, queue.vhost, queue.name),
        marked=marked,
    )


def queue_live(queue: VisibleQueue, params: Mapping[str, str], now_ms: int) -> dict[str, ChartPoints]:
    """Return the points of a queue's charts for a subscription."""
    return live_points(subject_of(queue), queue_figures(), params, now_ms)

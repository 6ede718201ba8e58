"""A problem notice as a page shows it: with its link, and its start in the viewer's zone."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable
from dataclasses import dataclass, replace

from django.urls import reverse

from dashboard import formats
from dashboard.cells import Cell, Cells
from dashboard.queries.attention.problem_notice import ProblemNotice
from dashboard.queries.queues.addresses import letters_url, queue_url, queues_url


@dataclass(frozen=True, slots=True)
class NoticeRow:
    """What the list draws; `since` is in the viewer's zone."""

    key: str
    severity: str
    icon: str
    subject: str
    sentence: str
    why: str
    command: str
    url: str
    since: dt.datetime | None
    since_text: str
    since_word: str

    @property
    def why_key(self) -> str:
        """The key of the cell that says `why`: its figures are of now."""
        return f"page.need.{self.key}.why"


def why_cells(rows: Iterable[NoticeRow]) -> Cells:
    """Return the cells of the reasons; the rest of a row seldom changes, and then the page is redrawn."""
    return {row.why_key: Cell(text=row.why) for row in rows}


def unchanging(rows: Iterable[NoticeRow]) -> tuple[NoticeRow, ...]:
    """Return the rows without their live text, for the shape of a view."""
    return tuple(replace(row, why="") for row in rows)


def notice_rows(notices: Iterable[ProblemNotice], zone: dt.tzinfo, now_ms: int) -> tuple[NoticeRow, ...]:
    """Return notices ready to be drawn."""
    now = dt.datetime.fromtimestamp(now_ms / 1000, zone)
    return tuple(_row(notice, zone, now) for notice in notices)


def _row(notice: ProblemNotice, zone: dt.tzinfo, now: dt.datetime) -> NoticeRow:
    since = formats.moment(notice.since_ms, zone)
    return NoticeRow(
        key=notice.key,
        severity=notice.severity.value,
        icon=notice.icon or notice.severity.value,
        subject=notice.subject,
        sentence=notice.sentence,
        why=notice.why,
        command=notice.command,
        url=url_of(notice),
        since=since,
        since_text=moment(since, now) if since else "",
        since_word=f"{notice.since_of} since{' before' if notice.since_before else ''}".lstrip(),
    )


def moment(at: dt.datetime, now: dt.datetime) -> str:
    """Say a time as briefly as it is clear: `03:08` today, `Sat 22:40` within a week, `9 Nov 14:20` before."""
    if at.date() == now.date():
        return f"{at:%H:%M}"
    if now - at < dt.timedelta(days=6):
        return f"{at:%a %H:%M}"
    return f"{at.day} {at:%b %H:%M}" if at.year == now.year else f"{at.day} {at:%b %Y}"


def url_of(notice: ProblemNotice) -> str:
    """Return the page that shows it: the queue or its dead letters, queues of the vhost, else the broker."""
    if notice.letters and notice.queue is not None:
        return letters_url(notice.broker_id, notice.vhost or "", notice.queue)
    if notice.probe:
        return reverse("pages:flow_probe", args=[notice.broker_id])
    if notice.letters:
        return f"{reverse('pages:broker_dead_letters', args=[notice.broker_id])}?sort=-growth"
    if notice.queue is not None and notice.vhost is not None:
        return queue_url(notice.broker_id, notice.vhost, notice.queue)
    if notice.vhost is not None:
        return queues_url(notice.broker_id, vhost=notice.vhost, state=notice.state)
    return reverse("pages:broker", args=[notice.broker_id])

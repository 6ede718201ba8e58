"""Builds the replay list page and its live updates."""

import datetime as dt
import sys
from dataclasses import dataclass

from django.db.models import Q

from brokers.core.text import formats
from brokers.jobs.models import LIVE, JobState
from dashboard.accounts.rights import Rights
from dashboard.core.cells import Cell, Cells, View, hash_static_content
from dashboard.messages.queries.replays.params import Show
from dashboard.messages.queries.replays.visible_replays import Replay, list_visible_replay_ids, load_replays
from dashboard.messages.queries.replays.words import get_state_badge

PAGE_SIZE = 50


_FILTERS = {Show.LIVE: Q(state__in=LIVE), Show.FAILED: Q(state=JobState.FAILED) | Q(counts__came_back__gt=0)}


@dataclass(frozen=True, slots=True)
class ReplayRow:
    """`needs` lists the row's warnings, such as "3 not delivered", as (icon, label) pairs."""

    replay: Replay
    needs: tuple[tuple[str, str], ...]
    created: dt.datetime | None

    @property
    def sent_count_text(self) -> str:
        """The number of delivered messages, with the total if it is known."""
        if self.replay.spec.target is None:
            return ""
        total, sent = self.replay.job.counts.get("total"), formats.format_count(self.replay.get_message_count("sent"))
        if isinstance(total, int) and self.replay.spec.select.selects_all:
            return f"{sent} of {formats.format_count(total)}"
        return sent

    @property
    def key(self) -> str:
        """The prefix that identifies this row's values in live updates."""
        return f"r.{self.replay.job.pk}"


@dataclass(frozen=True, slots=True)
class ReplayList:
    """`some` is true if the user can see at least one replay, even if the `show` filter hides it."""

    show: Show
    rows: tuple[ReplayRow, ...]
    has_more: bool
    some: bool
    number: int
    cells: Cells
    broker_id: int | None
    vhost: str

    @property
    def previous_page_number(self) -> int:
        return self.number - 1

    @property
    def live_update_params(self) -> dict[str, str | int]:
        scope = {name: value for name, value in (("broker", self.broker_id), ("vhost", self.vhost)) if value}
        return {"show": self.show.value, "page": self.number, **scope}

    @property
    def next_page_number(self) -> int | None:
        return self.number + 1 if self.has_more else None

    def build_live_view(self) -> View:
        shape = hash_static_content(self.has_more, [(row.key, row.replay.job.state, row.needs) for row in self.rows])
        return View(cells=self.cells, shape=shape)


def build_replay_list(
    rights: Rights,
    zone: dt.tzinfo,
    show: Show = Show.ALL,
    number: int = 1,
    *,
    broker_id: int | None = None,
    vhost: str = "",
) -> ReplayList:
    """Return a page of the replays that the user can see, newest first, optionally for one broker or vhost."""
    limit = min(number * PAGE_SIZE + 1, sys.maxsize)
    ids = list_visible_replay_ids(rights, which=_FILTERS.get(show), broker_id=broker_id, vhost=vhost, limit=limit)
    rows = build_replay_rows(rights, ids[(number - 1) * PAGE_SIZE : number * PAGE_SIZE], zone)
    cells: Cells = {}
    for row in rows:
        cells |= _build_live_row_values(row)
    some = bool(ids or list_visible_replay_ids(rights, broker_id=broker_id, vhost=vhost, limit=1))
    return ReplayList(show, rows, len(ids) > number * PAGE_SIZE, some, number, cells, broker_id, vhost)


def build_replay_rows(rights: Rights, ids: list[int], zone: dt.tzinfo) -> tuple[ReplayRow, ...]:
    return tuple(
        ReplayRow(replay, _list_warning_badges(replay), formats.to_datetime(replay.job.created_ms, zone))
        for replay in load_replays(rights, ids)
    )


def _list_warning_badges(replay: Replay) -> tuple[tuple[str, str], ...]:
    words = (
        ("in_doubt", "doubt", "in doubt"),
        ("unroutable", "critical", "not delivered"),
        ("held", "paused", "held back"),
        ("came_back", "dead", "failed again"),
    )
    return tuple(
        (icon, f"{formats.format_count(replay.get_message_count(name))} {word}")
        for name, icon, word in words
        if replay.get_message_count(name)
    )


def _build_live_row_values(row: ReplayRow) -> Cells:
    job = row.replay.job
    word, icon, _ = get_state_badge(row.replay)
    total = job.counts.get("total")
    has_total = isinstance(total, int) and total and job.is_live and row.replay.spec.select.selects_all
    return {
        f"{row.key}.state": Cell(text=word, state=icon),
        f"{row.key}.sent": Cell(
            text=row.sent_count_text, share=row.replay.get_message_count("sent") / total if has_total else None
        ),
    }

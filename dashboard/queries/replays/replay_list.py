"""The list of replays: what its page draws, and what live frames carry."""

from __future__ import annotations

import datetime as dt
from dataclasses import dataclass

from brokers.jobs.models import LIVE, JobState
from dashboard import formats
from dashboard.accounts.rights import Rights
from dashboard.cells import Cell, Cells, View, shape_of
from dashboard.queries.replays.params import Show
from dashboard.queries.replays.visible_replays import Replay, ids_seen, replays
from dashboard.queries.replays.words import STATES

PAGE_SIZE = 50


_STATES: dict[Show, tuple[str, ...]] = {Show.ALL: (), Show.LIVE: LIVE, Show.FAILED: (JobState.FAILED,)}


@dataclass(frozen=True, slots=True)
class ReplayRow:
    """One replay of the list. `needs` names counts that want a user's eye."""

    replay: Replay
    needs: tuple[tuple[str, str], ...]
    created: dt.datetime | None

    @property
    def sent(self) -> str:
        """How many messages arrived, of how many."""
        total, sent = self.replay.job.counts.get("total"), formats.count(self.replay.count("sent"))
        return f"{sent} of {formats.count(total)}" if isinstance(total, int) and self.replay.spec.select.all else sent

    @property
    def key(self) -> str:
        """What the keys of its cells begin with."""
        return f"r.{self.replay.job.pk}"


@dataclass(frozen=True, slots=True)
class ReplayList:
    """All that the page shows. `some`: there is a replay that the user sees, listed or not."""

    show: Show
    rows: tuple[ReplayRow, ...]
    total: int
    some: bool
    number: int
    cells: Cells
    broker_id: int | None
    vhost: str

    @property
    def newer(self) -> int:
        """The number of the page before this one."""
        return self.number - 1

    @property
    def subscription(self) -> dict[str, str | int]:
        """What the page subscribes to."""
        scope = {name: value for name, value in (("broker", self.broker_id), ("vhost", self.vhost)) if value}
        return {"show": self.show.value, "page": self.number, **scope}

    @property
    def older(self) -> int | None:
        """The number of the next page, None on the last."""
        return self.number + 1 if self.number * PAGE_SIZE < self.total else None

    def view(self) -> View:
        """Return what a live subscription gets."""
        shape = shape_of(self.total, [(row.key, row.replay.job.state, row.needs) for row in self.rows])
        return View(cells=self.cells, shape=shape)


def replay_list(
    rights: Rights,
    zone: dt.tzinfo,
    show: Show = Show.ALL,
    number: int = 1,
    *,
    broker_id: int | None = None,
    vhost: str = "",
) -> ReplayList:
    """Return the replays in a scope that a user can see, newest first."""
    ids = ids_seen(rights, states=_STATES[show], broker_id=broker_id, vhost=vhost)
    listed = replays(rights, ids[(number - 1) * PAGE_SIZE : number * PAGE_SIZE])
    rows = tuple(ReplayRow(replay, _needs(replay), formats.moment(replay.job.created_ms, zone)) for replay in listed)
    cells: Cells = {}
    for row in rows:
        cells |= _cells(row)
    some = bool(ids or ids_seen(rights, broker_id=broker_id, vhost=vhost))
    return ReplayList(show, rows, len(ids), some, number, cells, broker_id, vhost)


def _needs(replay: Replay) -> tuple[tuple[str, str], ...]:
    words = (
        ("in_doubt", "doubt", "in doubt"),
        ("unroutable", "critical", "not delivered"),
        ("held", "paused", "held back"),
        ("came_back", "dead", "failed again"),
    )
    return tuple(
        (icon, f"{formats.count(replay.count(name))} {word}") for name, icon, word in words if replay.count(name)
    )


def _cells(row: ReplayRow) -> Cells:
    job = row.replay.job
    word, icon, _ = STATES[JobState(job.state)]
    total = job.counts.get("total")
    has_total = isinstance(total, int) and total and row.replay.spec.select.all
    return {
        f"{row.key}.state": Cell(text=word, state=icon),
        f"{row.key}.sent": Cell(text=row.sent, share=row.replay.count("sent") / total if has_total else None),
    }

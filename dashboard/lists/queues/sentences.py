"""The sentences over the list of queues. Pure."""

from __future__ import annotations

import numpy as np

from dashboard import formats
from dashboard.lists.queues.query import QueuesQuery
from dashboard.lists.selection import Selection
from dashboard.queries.queues.arrays import Rows
from dashboard.queries.wording import number_of


def matching(rows: Rows, selection: Selection, query: QueuesQuery, where: str) -> str:
    """Say how many queues match and what they hold: `1,204 of 10,000 queues on shop, 32,949 ready.`

    Queues of brokers that are silent are not in the sum, unless all are: what they held is not what they hold.
    """
    matches = selection.ordered
    number = formats.queues(int(rows.text("vhost").where(query.vhost.__eq__).sum()) if query.vhost else len(rows))
    sentence = f"{formats.count(len(matches))} of {number}" if query.filtered else number
    sentence += f" on {where}" if where else ""
    fresh = rows.flag("fresh")[matches]
    counted = matches[fresh] if fresh.any() else matches
    left_out = len(matches) - len(counted)
    # What streams hold is no backlog.
    counted = counted[~rows.text("type").where("stream".__eq__)[counted]]
    ready = rows.figure("ready")[counted]
    unknown = int(np.isnan(ready).sum())
    if len(counted) == unknown:
        return f"{sentence}."
    sentence += f", {formats.count(float(np.nansum(ready)))} ready"
    notes = [f"{formats.queues(unknown)} not reporting"] if unknown else []
    if left_out:
        notes.append(f"excluding {number_of(left_out, 'stale queue')}")
    return f"{sentence} ({'; '.join(notes)})." if notes else f"{sentence}."


def waiting(rows: Rows, selection: Selection) -> str:
    """Say how many of the queues that match have a backlog, and how many of these nobody consumes.

    Queues of brokers that are silent count in neither, as in what `matching` sums. Nor do dead-letter queues, and those
    in which messages wait for a retry: what they hold is no backlog.
    """
    fresh = rows.flag("fresh")[selection.ordered]
    counted = selection.ordered[fresh] if fresh.any() else selection.ordered
    no_work = rows.text("type").where("stream".__eq__) | rows.flag("dead") | rows.flag("named") | rows.flag("waits")
    counted = counted[~no_work[counted]]
    waits = rows.figure("ready")[counted] > 0
    lonely = int((waits & (rows.figure("consumers")[counted] == 0)).sum())
    backlog = int(waits.sum())
    if not backlog:
        return ""
    has = "queue has" if backlog == 1 else "queues have"
    sentence = f"{formats.count(backlog)} {has} a backlog"
    if lonely == backlog:
        return f"{sentence} and no consumers."
    if not lonely:
        return f"{sentence}."
    return f"{sentence}, including {formats.count(lonely)} with no consumers."

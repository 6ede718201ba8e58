"""The summary text above the queue list."""

import numpy as np

from brokers.core.text import formats
from brokers.core.text.wording import format_quantity
from dashboard.common.lists.selection import Selection
from dashboard.common.queues.arrays import QueueRows
from dashboard.queues.lists.query import QueuesQuery
from dashboard.queues.lists.select import build_quick_filter_masks


def summarize_matching_queues(rows: QueueRows, selection: Selection, query: QueuesQuery, where: str) -> str:
    """Return a summary such as `1,204 of 10,000 queues on shop, 32,949 ready.`

    The count of ready messages leaves out stale queues, unless all matching queues are stale.
    """
    matches = selection.ordered
    total = len(rows)
    if query.vhost:
        total = int(rows.get_text_column("vhost").build_mask_of_matching_rows(query.vhost.__eq__).sum())
    number = formats.format_queue_count(total)
    detail = f"{formats.format_count(len(matches))} of {number}" if query.has_filters else number
    detail += f" on {where}" if where else ""
    fresh = rows.get_boolean_column("fresh")[matches]
    counted = matches[fresh] if fresh.any() else matches
    left_out = len(matches) - len(counted)
    # Messages in streams are not a backlog.
    counted = counted[~rows.get_text_column("type").build_mask_of_matching_rows("stream".__eq__)[counted]]
    ready = rows.get_metric("ready")[counted]
    unknown = int(np.isnan(ready).sum())
    if len(counted) == unknown:
        return f"{detail}."
    detail += f", {formats.format_count(float(np.nansum(ready)))} ready"
    notes = [f"{formats.format_queue_count(unknown)} not reporting"] if unknown else []
    if left_out:
        notes.append(f"excluding {format_quantity(left_out, 'stale queue')}")
    return f"{detail} ({'; '.join(notes)})." if notes else f"{detail}."


def describe_backlogs(rows: QueueRows, selection: Selection) -> str:
    """Describe how many queues have a backlog, and how many of those have no consumers.

    Streams, dead-letter queues and delay queues are not counted. Nor are stale queues, unless all matches are stale.
    """
    fresh = rows.get_boolean_column("fresh")[selection.ordered]
    counted = selection.ordered[fresh] if fresh.any() else selection.ordered
    quick = build_quick_filter_masks(rows)
    has_work = quick["backlog"] & ~quick["dlq"] & ~rows.get_boolean_column("waits")
    backlog = int(has_work[counted].sum())
    lonely = int(quick["lacks_consumer"][counted].sum())
    if not backlog:
        return ""
    has = "queue has" if backlog == 1 else "queues have"
    detail = f"{formats.format_count(backlog)} {has} a backlog"
    if lonely == backlog:
        return f"{detail} and no consumers."
    if not lonely:
        return f"{detail}."
    return f"{detail}, including {formats.format_count(lonely)} with no consumers."

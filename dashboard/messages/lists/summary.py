"""The summary text above the list of dead-letter queues."""

from collections.abc import Mapping

import numpy as np

from brokers.core.arrays import Flags, Floats
from brokers.core.text import formats
from brokers.core.text.queue_links import build_dead_letters_url
from brokers.core.text.wording import format_quantity
from dashboard.common.queues.arrays import QueueRows
from dashboard.core.cells import Cell, Cells

# Messages per minute. Growth that rounds to zero is ignored.
GROWS = 0.5
# How many of the fastest-growing queues are named.
_NAMED = 2


def build_summary_cells(rows: QueueRows, in_scope: Flags, counts: Mapping[str, int]) -> Cells:
    """`counts` holds the number of queues that match each filter."""
    return {
        "page.said": Cell(text=_describe_totals(rows.get_metric_with_collected("total")[in_scope], counts["letters"])),
        "page.grow": Cell(text=_describe_growing_queue_count(counts["growing"])),
        **{
            f"page.growing_{place}": cell
            for place, cell in enumerate(_build_links_to_growing_queues(rows, in_scope), 1)
        },
    }


def _describe_totals(totals: Floats, holding: int) -> str:
    """Return a summary such as `14,238 messages in 7 of 71 dead-letter queues.`"""
    if not len(totals):
        return ""
    messages, unknown = float(np.nansum(totals)), int(np.isnan(totals).sum())
    queues = format_quantity(len(totals), "dead-letter queue")
    if unknown == len(totals):
        return f"No message counts are available for {queues}."
    untold = f" {format_quantity(unknown, 'queue')} {'is' if unknown == 1 else 'are'} not reporting." if unknown else ""
    if not messages:
        return f"No messages in {queues}.{untold}"
    where = queues if holding == len(totals) else f"{formats.format_count(holding)} of {queues}"
    return f"{format_quantity(messages, 'message')} in {where}.{untold}"


def _describe_growing_queue_count(growing: int) -> str:
    if growing <= 1:
        return "1 queue is growing:" if growing else ""
    return f"{formats.format_count(growing)} queues are growing{'' if growing <= _NAMED else '. Fastest'}:"


def _build_links_to_growing_queues(rows: QueueRows, in_scope: Flags) -> list[Cell]:
    """Return links to the fastest-growing queues, such as `payments.dlq +24/min`."""
    growth = np.where(in_scope, np.nan_to_num(rows.get_metric_with_collected("growth")), 0)
    most = [row for row in np.argsort(-growth, kind="stable")[:_NAMED].tolist() if growth[row] >= GROWS]
    names, vhosts = rows.get_text_column("name"), rows.get_text_column("vhost")
    links = [
        Cell(
            text=(
                f"{formats.isolate_bidi_text(names.get_text(row))} "
                f"+{formats.format_count(growth[row])}/min{'' if row == most[-1] else ','}"
            ),
            url=build_dead_letters_url(
                rows.parts[int(rows.part[row])].broker_id, vhosts.get_text(row), names.get_text(row)
            ),
        )
        for row in most
    ]
    return [*links, *[Cell()] * (_NAMED - len(links))]

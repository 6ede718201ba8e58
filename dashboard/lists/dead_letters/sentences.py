"""The sentences over the list of dead-letter queues. Pure."""

from __future__ import annotations

from collections.abc import Mapping

import numpy as np

from dashboard import formats
from dashboard.cells import Cell, Cells
from dashboard.queries.queues.addresses import letters_url
from dashboard.queries.queues.arrays import Flags, Floats, Rows
from dashboard.queries.wording import number_of

# Messages a minute: what rounds to none is none.
GROWS = 0.5
# Of the queues that grow the fastest are named.
_NAMED = 2


def cells(rows: Rows, in_scope: Flags, counts: Mapping[str, int]) -> Cells:
    """Return the sentences; `counts` is how many queues each filter has."""
    return {
        "page.said": Cell(text=_summary(rows.figure("total")[in_scope], counts["letters"])),
        "page.grow": Cell(text=_grow(counts["growing"])),
        **{f"page.growing_{place}": cell for place, cell in enumerate(_growing(rows, in_scope), 1)},
    }


def _summary(totals: Floats, holding: int) -> str:
    """Count the messages and their queues: `14,238 messages in 7 of 71 dead-letter queues.`"""
    if not len(totals):
        return ""
    letters, unknown = float(np.nansum(totals)), int(np.isnan(totals).sum())
    queues = number_of(len(totals), "dead-letter queue")
    if unknown == len(totals):
        return f"No message counts are available for {queues}."
    untold = f" {number_of(unknown, 'queue')} {'is' if unknown == 1 else 'are'} not reporting." if unknown else ""
    if not letters:
        return f"No messages in {queues}.{untold}"
    where = queues if holding == len(totals) else f"{formats.count(holding)} of {queues}"
    return f"{number_of(letters, 'message')} in {where}.{untold}"


def _grow(growing: int) -> str:
    if growing <= 1:
        return "1 queue is growing:" if growing else ""
    return f"{formats.count(growing)} queues are growing{'' if growing <= _NAMED else '. Fastest'}:"


def _growing(rows: Rows, in_scope: Flags) -> list[Cell]:
    """Name the queues that grow the fastest, each with a link to its messages: `payments.dlq +24/min`."""
    growth = np.where(in_scope, np.nan_to_num(rows.figure("growth")), 0)
    most = [row for row in np.argsort(-growth, kind="stable")[:_NAMED].tolist() if growth[row] >= GROWS]
    names, vhosts = rows.text("name"), rows.text("vhost")
    links = [
        Cell(
            text=f"{formats.isolated(names.at(row))} +{formats.count(growth[row])}/min{'' if row == most[-1] else ','}",
            url=letters_url(rows.parts[int(rows.part[row])].broker_id, vhosts.at(row), names.at(row)),
        )
        for row in most
    ]
    return [*links, *[Cell()] * (_NAMED - len(links))]

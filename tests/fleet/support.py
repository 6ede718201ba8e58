"""Overview's data, as tests read it."""

from __future__ import annotations

import datetime as dt
from dataclasses import replace

from dashboard.accounts.rights import Rights
from dashboard.queries.overview.page import Overview, overview
from dashboard.queries.overview.totals import fleet_cells


def fleet(rights: Rights, zone: dt.tzinfo, now_ms: int) -> Overview:
    """Return Overview for all brokers, with the additional cells of the live topic `fleet`."""
    page = overview(rights, None, "", zone, now_ms)
    assert page is not None
    return replace(page, cells=fleet_cells(page, zone))

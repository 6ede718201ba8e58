"""Loads the Overview page's data for tests."""

import datetime as dt
from dataclasses import replace

from dashboard.accounts.rights import Rights
from dashboard.overview.queries.page import Overview, build_overview
from dashboard.overview.queries.totals import build_live_overview_values


def fleet(rights: Rights, zone: dt.tzinfo, now_ms: int) -> Overview:
    """Return Overview for all brokers, with the additional cells of the live topic `fleet`."""
    page = build_overview(rights, None, "", now_ms)
    assert page is not None
    return replace(page, cells=build_live_overview_values(page, zone))

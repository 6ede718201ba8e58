"""Topic `alerts`: what fires, or with `tab` *pending* what may."""

from __future__ import annotations

import datetime as dt
import time
from collections.abc import Hashable

from django.db.models import Max

from brokers.alerts.models import Change
from dashboard.accounts.rights import Rights
from dashboard.cells import View
from dashboard.live.topics.params import Params
from dashboard.queries.alerts.page import Tab, alerts_page

# The page shows every broker's alerts, so each poll of any of them may change a figure on it. While no alert changes,
# working it out takes this share of the time at most.
_SHARE = 0.05
_held: dict[Hashable, tuple[float, View]] = {}


def view(rights: Rights, params: Params, zone: dt.tzinfo, now_ms: int) -> View:
    """Return the view of one of the two tabs that are live."""
    tab = Tab.PENDING if params.get("tab") == Tab.PENDING.value else Tab.FIRING
    newest = Change.objects.aggregate(newest=Max("id"))["newest"]
    key = rights.scopes, tab, str(zone), newest
    until, cached = _held.get(key, (0.0, None))
    began = time.monotonic()
    if cached is None or began >= until:
        cached = alerts_page(rights, tab, zone, now_ms).view()
        for old in [other for other, (ends, _) in _held.items() if ends < began]:
            _held.pop(old, None)
        _held[key] = time.monotonic() + (time.monotonic() - began) / _SHARE, cached
    return cached

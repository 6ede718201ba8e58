"""Advice on the topology page: what is shown, and dismissing it."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.utils.http import urlencode
from django.views.decorators.http import require_POST

from brokers import leases
from brokers.registry.models import Broker
from brokers.topology.advice import AdviceItem
from brokers.topology.models import DismissedAdvice
from brokers.topology.reading import Topology
from dashboard.accounts.audit import by_request
from dashboard.accounts.guards import broker_or_404, check_vhost
from dashboard.accounts.rights import rights_for
from dashboard.acting import advice as acting
from dashboard.pages.advice_fixes import fixes
from dashboard.pages.advice_words import Note, note

DAYS: Final = (7, 30, 90, 365)
_LONGEST: Final = 500


@dataclass(frozen=True, slots=True)
class Dismissal:
    """Advice that is not shown, until when, and why."""

    title: str
    reason: str
    by_whom: str
    until: dt.datetime
    key: str


def notes_on(
    broker: Broker, vhost: str, topology: Topology, advice_list: Iterable[AdviceItem]
) -> tuple[list[Note], list[Dismissal]]:
    """Return the advice that is open, and that which somebody dismissed."""
    rows = DismissedAdvice.objects.filter(broker=broker, vhost=vhost, until_ms__gt=leases.now_ms())
    hidden = {row.key: row for row in rows}
    notes = [note(advised, tuple(fixes(broker.pk, vhost, topology, advised))) for advised in advice_list]
    notes.sort(key=lambda entry: entry.tone != "warning")
    dismissed = [
        Dismissal(entry.title, row.reason, row.by_whom, dt.datetime.fromtimestamp(row.until_ms / 1000, dt.UTC), row.key)
        for entry in notes
        if (row := hidden.get(entry.key)) is not None
    ]
    return [entry for entry in notes if entry.key not in hidden], dismissed


@require_POST
def advice(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Dismiss the advice `key` for `days` with a `reason`, or show it again where there is no `reason`."""
    rights = rights_for(request)
    broker = broker_or_404(rights, broker_id)
    vhost, key, reason = (request.POST.get(name, "") for name in ("vhost", "key", "reason"))
    check_vhost(rights, broker, vhost)
    if "again" in request.POST:
        acting.show_again(by_request(request), broker, vhost, key[:64])
    elif not reason.strip():
        messages.warning(request, "Enter a reason to dismiss this advice.")
    else:
        typed_days = request.POST.get("days", "")
        days = int(typed_days) if typed_days in map(str, DAYS) else DAYS[1]
        title = request.POST.get("title", "")[:_LONGEST]
        acting.dismiss(by_request(request), broker, vhost, key[:64], title, reason.strip()[:_LONGEST], days)
    return redirect(f"{reverse('pages:topology', args=[broker.pk])}?{urlencode({'vhost': vhost})}")


urlpatterns: list[URLPattern] = [path("brokers/<id:broker_id>/topology/advice", advice, name="topology_advice")]

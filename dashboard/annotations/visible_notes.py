"""Which notes a person may see and remove: those of all brokers, of brokers that they see, of vhosts that they see."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice

from django.db.models import Q, QuerySet
from django.http import Http404

from brokers.registry.models import Broker
from dashboard.accounts.rights import Rights, Role
from dashboard.annotations.mark_selection import nearest
from dashboard.annotations.models import Annotation

# A vhost of a broker, or (None) all of them.
Place = tuple[int, str | None]


def note_or_404(rights: Rights, note_id: int) -> Annotation:
    """Return a note that the person may read. Raises Http404."""
    note = Annotation.objects.select_related("broker").filter(pk=note_id).first()
    if note is None or not _sees_place(rights, note.broker_id, note.vhost):
        raise Http404("This note does not exist, or you don’t have access to it.")
    return note


def _sees_place(rights: Rights, broker_id: int | None, vhost: str | None) -> bool:
    if broker_id is None:
        return rights.sees_anything
    return rights.sees_whole(broker_id) if vhost is None else rights.sees_vhost(broker_id, vhost)


def may_change(rights: Rights, broker_id: int | None, vhost: str | None) -> bool:
    """Tell whether a person may write and remove notes of a scope: its operators may."""
    return rights.may(Role.OPERATOR, broker_id, vhost)


def of_places(rights: Rights, places: Iterable[Place], most: int, end_ms: int | None = None) -> list[Annotation]:
    """Return the newest notes about some vhosts and whole brokers, as far as the person sees them, newest first.

    `end_ms` as in `nearest`.
    """
    in_places = Q(broker=None)
    for broker_id, vhost in places:
        here = Q(broker_id=broker_id)
        in_places |= here if vhost is None else here & (Q(vhost=None) | Q(vhost=vhost))
    candidates = Annotation.objects.filter(in_places)
    return nearest(candidates, "at_ms", end_ms, most, lambda notes, most: _first_visible(rights, notes, most))


def ids_seen(rights: Rights, notes: QuerySet[Annotation]) -> list[int]:
    """Return the ids of those notes of a query that the person sees, in its order: there may be very many."""
    if not rights.sees_anything:
        return []
    ids = rights.broker_ids_seen(Broker.objects.values_list("pk", flat=True))
    rows = notes.filter(Q(broker=None) | Q(broker__in=ids)).values_list("pk", "broker_id", "vhost")
    return [pk for pk, broker_id, vhost in rows.iterator() if _sees_place(rights, broker_id, vhost)]


def _first_visible(rights: Rights, notes: QuerySet[Annotation], most: int) -> list[Annotation]:
    rows = notes.select_related("broker").iterator(chunk_size=200)
    return list(islice((note for note in rows if _sees_place(rights, note.broker_id, note.vhost)), most))

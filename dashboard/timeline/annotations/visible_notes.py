"""Determines which notes a user may read and change."""

from django.db.models import Q, QuerySet
from django.http import Http404

from brokers.registry.models import Broker
from brokers.timeline.annotations.models import Annotation
from dashboard.accounts.rights import Rights, Role


def get_note_or_404(rights: Rights, note_id: int) -> Annotation:
    """Return a note, or raise Http404 if it doesn't exist or the user may not read it."""
    note = Annotation.objects.select_related("broker").filter(pk=note_id).first()
    if note is None or not _can_see_scope(rights, note.broker_id, note.vhost):
        raise Http404("This note does not exist, or you don’t have access to it.")
    return note


def _can_see_scope(rights: Rights, broker_id: int | None, vhost: str | None) -> bool:
    if broker_id is None:
        return rights.has_any_grant
    return rights.can_see_whole_broker(broker_id) if vhost is None else rights.can_see_vhost(broker_id, vhost)


def can_change_notes(rights: Rights, broker_id: int | None, vhost: str | None) -> bool:
    """Return whether the user may add and remove notes for a broker or vhost. This requires the operator role."""
    return rights.has_role(Role.OPERATOR, broker_id, vhost)


def list_visible_note_ids(rights: Rights, notes: QuerySet[Annotation]) -> list[int]:
    """Return the IDs of the notes that the user can see, in the queryset's order. No model instances are created."""
    if not rights.has_any_grant:
        return []
    ids = rights.filter_visible_broker_ids(Broker.objects.values_list("pk", flat=True))
    rows = notes.filter(Q(broker=None) | Q(broker__in=ids)).values_list("pk", "broker_id", "vhost")
    return [pk for pk, broker_id, vhost in rows.iterator() if _can_see_scope(rights, broker_id, vhost)]

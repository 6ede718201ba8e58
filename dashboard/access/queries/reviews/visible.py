"""Queries the access reviews that a member can see, which are limited to vhosts where they are an operator."""

from dataclasses import dataclass

from django.db.models import Count, Q, QuerySet
from django.http import Http404

from brokers.access.reviews.models import Decision, Entry, Review
from brokers.registry.models import Broker
from dashboard.access.queries.visible_permissions import can_view_permissions
from dashboard.accounts.guards import RefusedError, describe_missing_role, get_broker_or_404
from dashboard.accounts.rights import Rights, Role


@dataclass(frozen=True, slots=True)
class ReviewProgress:
    """The number of entries by decision. `applied` counts the changes that were already made on the broker."""

    total: int
    keep: int
    narrow: int
    remove: int
    applied: int

    @property
    def reviewed_count(self) -> int:
        return self.keep + self.narrow + self.remove

    @property
    def unreviewed_count(self) -> int:
        return self.total - self.reviewed_count

    @property
    def unapplied_change_count(self) -> int:
        return self.narrow + self.remove - self.applied


def get_reviewable_broker(rights: Rights, broker_id: int) -> Broker:
    """Raises Http404 or RefusedError unless the member is an operator in at least one of the broker's vhosts."""
    broker = get_broker_or_404(rights, broker_id)
    if not can_view_permissions(rights, broker_id):
        raise RefusedError(describe_missing_role(rights, Role.OPERATOR, broker))
    return broker


def list_visible_review_entries(rights: Rights, broker: Broker) -> QuerySet[Entry]:
    """Return the access review entries that the user can see, across all of the broker's reviews."""
    entries = Entry.objects.filter(review__broker=broker)
    if rights.has_role(Role.OPERATOR, broker.pk):
        return entries
    vhosts = entries.values_list("vhost", flat=True).distinct()
    return entries.filter(
        vhost__in=list(filter(rights.build_vhost_predicate_for_role(broker.pk, Role.OPERATOR), vhosts))
    )


def list_visible_reviews(rights: Rights, broker: Broker, vhost: str = "") -> QuerySet[Review]:
    """Return reviews, newest first. With a `vhost`, return only the reviews that include it."""
    reviews = Review.objects.filter(broker=broker).select_related("broker").defer("report", "members").order_by("-pk")
    entries = list_visible_review_entries(rights, broker)
    if vhost:
        return reviews.filter(pk__in=entries.filter(vhost=vhost).values("review"))
    return reviews if rights.has_role(Role.OPERATOR, broker.pk) else reviews.filter(pk__in=entries.values("review"))


def get_review_or_404(rights: Rights, broker_id: int, review_id: int) -> Review:
    """Return a review that the member can see. Raises Http404 or RefusedError otherwise."""
    review = list_visible_reviews(rights, get_reviewable_broker(rights, broker_id)).filter(pk=review_id).first()
    if review is None:
        raise Http404("This review doesn’t exist, or you don’t have access to it.")
    return review


def list_review_entries(rights: Rights, review: Review) -> QuerySet[Entry]:
    """Return the entries of one review, sorted by vhost and user."""
    return list_visible_review_entries(rights, review.broker).filter(review=review).order_by("vhost", "user")


def get_entry_or_404(rights: Rights, review: Review, entry_id: int) -> Entry:
    entry = list_review_entries(rights, review).filter(pk=entry_id).first()
    if entry is None:
        raise Http404("This entry doesn’t exist, or you don’t have access to it.")
    return entry


def compute_review_progress(entries: QuerySet[Entry]) -> ReviewProgress:
    by_decision = {decision: Count("pk", filter=Q(decision=decision)) for decision in Decision.values}
    return ReviewProgress(**entries.aggregate(total=Count("pk"), applied=Count("applied_ms"), **by_decision))

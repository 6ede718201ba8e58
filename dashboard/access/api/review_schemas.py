"""Request and response schemas for access reviews and permission suggestions."""

import datetime as dt
from typing import Literal

from ninja import Schema
from pydantic import Field

from brokers.access.reviews.decisions import MAX_COMMENT
from brokers.access.reviews.models import Entry, Review
from brokers.access.reviews.snapshot import AccessSnapshot
from brokers.access.suggestions.limits import LIMITS
from brokers.access.suggestions.reasons import Basis
from dashboard.access.queries.reviews.visible import ReviewProgress
from dashboard.core.api.quantities import Days
from dashboard.core.api.schemas import Moment, PageQuery, StrictSchema, Text, format_timestamp

DecisionName = Literal["keep", "narrow", "remove"]
PermissionName = Literal["configure", "write", "read"]


class NewAccessReview(StrictSchema):
    """The settings of a new access review."""

    name: Text = Field(min_length=1, max_length=120, pattern=r"\S")
    vhost: Text = Field("", max_length=255, description="Empty to review all vhosts.")
    days: Days = Field(90, ge=1, le=365, description="The number of days of usage to consider.")
    lead: Text = Field("", max_length=150, description="The lead reviewer. The default is your user name.")
    due: dt.date | None = None


class NewReviewDecision(StrictSchema):
    """A decision to keep, narrow or remove one user's access to a vhost."""

    decision: DecisionName
    comment: Text = Field("", max_length=MAX_COMMENT, description="Required to reject a recommended suggestion.")
    patterns: dict[PermissionName, Text] = Field({}, description="For `narrow`. Omit to accept the suggestion.")
    version: int | None = Field(None, description="The entry's `version`. If it has changed, the response is 409.")


class SuggestionQuery(PageQuery):
    """Query parameters that select the vhost, users and usage period for permission suggestions."""

    vhost: Text = Field(min_length=1, max_length=255)
    user: Text = Field("", max_length=255, description="Empty for all users with permissions in the vhost.")
    days: Days = Field(90, ge=1, le=365, description="The number of days of usage to consider.")


class ObservedUse(Schema):
    """The queues or exchanges on which a user was seen performing a particular operation."""

    permission: str
    operation: str
    kind: str
    count: int
    names: list[str] = Field(description="The first 20 names. Generated names count as one, with one example.")


class EvidenceLimit(Schema):
    """A gap in the usage data that keeps Warren from suggesting narrower permissions."""

    code: str
    text: str


class SuggestedPart(Schema):
    """Alternatives of the suggested patterns, and why they are there."""

    patterns: list[str]
    permissions: list[PermissionName]
    basis: Basis = Field(description="`expected` follows from the topology or library. `unverified` can't be observed.")
    reason: str


class AccessSuggestion(Schema):
    """A user's current permissions in a vhost, how the user has used them, and the change that Warren suggests."""

    user: str
    vhost: str
    permissions: dict[str, str]
    last_seen_at: Moment | None
    used: list[ObservedUse]
    suggestion: DecisionName
    recommended: bool = Field(description="False if there is no change, or too little evidence to apply it.")
    parts: list[SuggestedPart]
    suggested_patterns: dict[str, str] = Field(description="Only the permissions that would change.")
    observed_only_patterns: dict[str, str] = Field(
        description="Stricter patterns that the evidence can't verify. Check them against the application first."
    )
    limits: list[EvidenceLimit]


class AccessReviewEntry(AccessSuggestion):
    """An entry in an access review: one user's access to one vhost, and the reviewer's decision about it."""

    id: int
    version: int
    decision: DecisionName | None
    patterns: dict[str, str] = Field(description="The decided patterns, for `narrow`.")
    comment: str
    decided_by: str | None
    decided_at: Moment | None
    applied_at: Moment | None


class AccessReview(Schema):
    """A review of RabbitMQ users' permissions. Its progress counts cover only the entries that you can see."""

    id: int
    name: str
    vhost: str | None = Field(description="Null for a review of all vhosts.")
    state: Literal["open", "closed"]
    lead: str
    due: dt.date | None
    usage_since: Moment
    usage_until: Moment
    coverage: dict[str, float] = Field(description="The share of the usage period that each source covers, 0 to 1.")
    started_by: str
    started_at: Moment
    closed_by: str | None
    closed_at: Moment | None
    entries: int
    undecided: int
    unapplied: int


def serialize_suggestion(user: str, vhost: str, snapshot: AccessSnapshot) -> dict[str, object]:
    """Serialize the suggested permissions for one user in one vhost."""
    suggestion = snapshot.suggestion
    return {
        "user": user,
        "vhost": vhost,
        "permissions": snapshot.permissions,
        "last_seen_at": format_timestamp(snapshot.last_seen_ms),
        "used": snapshot.used,
        "suggestion": suggestion.action,
        "recommended": suggestion.is_recommended,
        "parts": suggestion.parts,
        "suggested_patterns": suggestion.patterns,
        "observed_only_patterns": suggestion.observed_only,
        "limits": [{"code": code, "text": LIMITS[code]} for code in suggestion.limits],
    }


def serialize_review_entry(entry: Entry) -> dict[str, object]:
    return {
        **serialize_suggestion(entry.user, entry.vhost, entry.snapshot),
        "id": entry.pk,
        "version": entry.version,
        "decision": entry.decision or None,
        "patterns": entry.patterns,
        "comment": entry.comment,
        "decided_by": entry.decided_by or None,
        "decided_at": format_timestamp(entry.decided_ms),
        "applied_at": format_timestamp(entry.applied_ms),
    }


def serialize_review(review: Review, progress: ReviewProgress) -> dict[str, object]:
    return {
        "id": review.pk,
        "name": review.name,
        "vhost": review.vhost or None,
        "state": "closed" if review.is_closed else "open",
        "lead": review.lead,
        "due": review.due,
        "usage_since": format_timestamp(review.since_ms),
        "usage_until": format_timestamp(review.read_ms),
        "coverage": {name: source.share for name, source in review.coverage.sources.items()},
        "started_by": review.started_by,
        "started_at": format_timestamp(review.started_ms),
        "closed_by": review.closed_by or None,
        "closed_at": format_timestamp(review.closed_ms),
        "entries": progress.total,
        "undecided": progress.unreviewed_count,
        "unapplied": progress.unapplied_change_count,
    }

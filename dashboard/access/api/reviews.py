"""API endpoints for access reviews and permission suggestions."""

from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from typing import Any

from django.http import HttpRequest, HttpResponse
from ninja import Query, Router, Status

from brokers.access.analysis.levels import PERMISSIONS
from brokers.access.reviews.decisions import DecisionInput
from brokers.access.reviews.lifecycle import NewReview
from brokers.access.reviews.models import Decision, Review
from dashboard.access.actions import reviews as acting
from dashboard.access.api.plan_schemas import PlanItem, serialize_plan
from dashboard.access.api.review_schemas import (
    AccessReview,
    AccessReviewEntry,
    AccessSuggestion,
    NewAccessReview,
    NewReviewDecision,
    SuggestionQuery,
    serialize_review,
    serialize_review_entry,
    serialize_suggestion,
)
from dashboard.access.queries.reviews.current_report import export_review_members, read_report
from dashboard.access.queries.reviews.report import encode_report
from dashboard.access.queries.reviews.visible import (
    compute_review_progress,
    get_entry_or_404,
    get_review_or_404,
    get_reviewable_broker,
    list_review_entries,
    list_visible_reviews,
)
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.guards import get_broker_or_404
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.schemas import Page, PageQuery, build_page
from dashboard.core.config.base_path import API_ROOT

router = Router(tags=["access"])
_REVIEWS = "/brokers/{id:broker_id}/access/reviews"
_REVIEW = f"{_REVIEWS}/{{id:review_id}}"


@router.get(
    "/brokers/{id:broker_id}/access/suggestions",
    response=Page[AccessSuggestion],
    summary="List permission suggestions",
    operation_id="list_access_suggestions",
)
def list_permission_suggestions(request: HttpRequest, broker_id: int, query: Query[SuggestionQuery]) -> dict[str, Any]:
    """Suggest narrower permissions based on what each user has actually used.

    Requires the operator role on the vhost.
    """
    broker = get_reviewable_broker(get_api_rights(request), broker_id)
    snapshots = acting.read_permission_suggestions(
        get_api_rights(request), broker, query.vhost, query.user, query.days
    ).snapshots
    items = [serialize_suggestion(*key, snapshots[key]) for key in sorted(snapshots)[query.page_slice]]
    return build_page(request, query, items, len(snapshots))


@router.get(_REVIEWS, response=Page[AccessReview], summary="List access reviews", operation_id="list_access_reviews")
def list_reviews(request: HttpRequest, broker_id: int, query: Query[PageQuery]) -> dict[str, Any]:
    """List access reviews, newest first. A review is included only if you are an operator in one of its vhosts."""
    reviews = list_visible_reviews(get_api_rights(request), get_reviewable_broker(get_api_rights(request), broker_id))
    return build_page(
        request,
        query,
        [_serialize_review_with_progress(request, review) for review in reviews[query.page_slice]],
        reviews.count(),
    )


@router.post(
    _REVIEWS, response={201: AccessReview}, summary="Start an access review", operation_id="start_access_review"
)
def start_review(
    request: HttpRequest, response: HttpResponse, broker_id: int, body: NewAccessReview
) -> Status[dict[str, object]]:
    """Start an access review, with one entry for each user's access to each vhost.

    Requires the administrator role on the broker.
    """
    with _convert_field_errors_to_422():
        review = acting.start_review(
            get_api_actor(request),
            get_broker_or_404(get_api_rights(request), broker_id),
            NewReview(**body.model_dump()),
        )
    response.headers["Location"] = f"{API_ROOT}/brokers/{broker_id}/access/reviews/{review.pk}"
    return Status(HTTPStatus.CREATED, _serialize_review_with_progress(request, review))


@router.get(_REVIEW, response=AccessReview, summary="Get an access review", operation_id="get_access_review")
def get_review(request: HttpRequest, broker_id: int, review_id: int) -> dict[str, object]:
    """Return a review and its progress."""
    return _serialize_review_with_progress(request, _get_review_or_404(request, broker_id, review_id))


@router.delete(_REVIEW, response={204: None}, summary="Delete an access review", operation_id="delete_access_review")
def delete_review(request: HttpRequest, broker_id: int, review_id: int) -> Status[None]:
    """Delete an open access review. Returns 409 if it is closed. Requires the administrator role on the broker."""
    acting.delete_review(get_api_actor(request), _get_review_or_404(request, broker_id, review_id))
    return Status(HTTPStatus.NO_CONTENT, None)


@router.get(
    f"{_REVIEW}/entries",
    response=Page[AccessReviewEntry],
    summary="List the entries of an access review",
    operation_id="list_access_review_entries",
)
def list_access_review_entries(
    request: HttpRequest, broker_id: int, review_id: int, query: Query[PageQuery]
) -> dict[str, Any]:
    """List an access review's entries, sorted by vhost and user.

    Only the vhosts in which you are an operator are included.
    """
    entries = list_review_entries(get_api_rights(request), _get_review_or_404(request, broker_id, review_id))
    return build_page(
        request, query, [serialize_review_entry(entry) for entry in entries[query.page_slice]], entries.count()
    )


@router.put(
    f"{_REVIEW}/entries/{{id:entry_id}}/decision",
    response=AccessReviewEntry,
    summary="Record a review decision",
    operation_id="decide_access_review_entry",
)
def record_review_decision(
    request: HttpRequest, broker_id: int, review_id: int, entry_id: int, body: NewReviewDecision
) -> dict[str, object]:
    """Record a decision to keep, narrow or remove a user's access to a vhost.

    The broker is not changed until the review's decisions are applied. Requires the operator role on the vhost.
    """
    review = _get_review_or_404(request, broker_id, review_id)
    entry = get_entry_or_404(get_api_rights(request), review, entry_id)
    if body.patterns and body.decision != "narrow":
        raise ProblemError(422, errors={"patterns": "Send patterns only with the decision `narrow`."})
    patterns = {str(name): pattern for name, pattern in body.patterns.items()}
    verdict = DecisionInput(Decision(body.decision), body.comment.strip(), patterns, body.version)
    with _convert_field_errors_to_422():
        return serialize_review_entry(acting.record_decision_for_entry(get_api_actor(request), review, entry, verdict))


@router.post(
    f"{_REVIEW}/refresh",
    response=AccessReview,
    summary="Refresh an access review",
    operation_id="refresh_access_review",
)
def refresh_review(request: HttpRequest, broker_id: int, review_id: int) -> dict[str, object]:
    """Update an access review with the current permissions and usage data.

    If a user's permissions have changed, the user's entry in the review must be decided again.
    """
    review = _get_review_or_404(request, broker_id, review_id)
    acting.refresh_review(get_api_actor(request), review)
    return _serialize_review_with_progress(request, review)


@router.post(
    f"{_REVIEW}/plan", response={201: PlanItem}, summary="Plan a review's changes", operation_id="plan_access_review"
)
def create_plan_from_review(
    request: HttpRequest, response: HttpResponse, broker_id: int, review_id: int
) -> Status[PlanItem]:
    """Create a plan of permission changes from the review's decisions that haven't been applied yet.

    Apply the plan like any other access plan. If a decision changes before you do, the plan is deleted. Requires the
    administrator role on the broker.
    """
    plan = acting.create_plan_from_decisions(get_api_actor(request), _get_review_or_404(request, broker_id, review_id))
    response.headers["Location"] = f"{API_ROOT}/brokers/{broker_id}/access/plans/{plan.pk}"
    return Status(HTTPStatus.CREATED, serialize_plan(plan))


@router.post(
    f"{_REVIEW}/close", response=AccessReview, summary="Close an access review", operation_id="close_access_review"
)
def close_review(request: HttpRequest, broker_id: int, review_id: int) -> dict[str, object]:
    """Close an access review and store its final report. A closed review can't be changed.

    Returns 409 if any entry is undecided or any decision hasn't been applied yet. Requires the administrator role on
    the broker.
    """
    review = _get_review_or_404(request, broker_id, review_id)
    acting.close_review(get_api_actor(request), review)
    return _serialize_review_with_progress(request, review)


@router.get(
    f"{_REVIEW}/report",
    response=dict[str, Any],
    summary="Export a review's report",
    operation_id="get_access_review_report",
)
def get_review_report(request: HttpRequest, broker_id: int, review_id: int) -> HttpResponse:
    """Return an access review's report, which lists its entries, findings, accepted risks and permission changes.

    Times are in Unix milliseconds. To verify a closed review's report, compare the SHA-256 of the response body with
    the one that the audit log recorded at closing. Requires the operator role on the broker.
    """
    review = _get_review_or_404(request, broker_id, review_id)
    report = read_report(get_api_rights(request), review)
    return HttpResponse(review.report or encode_report(report), content_type="application/json; charset=utf-8")


@router.get(
    f"{_REVIEW}/members",
    response=dict[str, Any],
    summary="Export a review's Warren members and tokens",
    operation_id="get_access_review_members",
)
def get_review_members(request: HttpRequest, broker_id: int, review_id: int) -> HttpResponse:
    """List the members, service accounts and tokens that have access to a review's vhosts through Warren.

    For a closed review, the SHA-256 of the response body is the report's `members_sha256`. Requires the administrator
    role on all brokers.
    """
    members = export_review_members(get_api_rights(request), _get_review_or_404(request, broker_id, review_id))
    return HttpResponse(members, content_type="application/json; charset=utf-8")


def _get_review_or_404(request: HttpRequest, broker_id: int, review_id: int) -> Review:
    return get_review_or_404(get_api_rights(request), broker_id, review_id)


def _serialize_review_with_progress(request: HttpRequest, review: Review) -> dict[str, object]:
    return serialize_review(review, compute_review_progress(list_review_entries(get_api_rights(request), review)))


@contextmanager
def _convert_field_errors_to_422() -> Iterator[None]:
    try:
        yield
    except acting.ReviewRefusedError as error:
        if not error.field:
            raise
        name = f"patterns.{error.field}" if error.field in PERMISSIONS else error.field
        raise ProblemError(422, errors={name: str(error)}) from error

"""Returns a review's stored report, or a draft while the review is open."""

from typing import Final

from django.http import Http404

from brokers.access.auth_backends import list_external_auth_backends
from brokers.access.live import LiveAccess
from brokers.access.reviews.models import Review
from dashboard.access.queries.findings_cache import wait_for_all_findings
from dashboard.access.queries.reviews.report import Report, build_report, decode_stored_report
from dashboard.access.queries.reviews.report_members import NOT_RECORDED, encode_current_members
from dashboard.access.queries.visible_permissions import PermissionsUnavailableError, load_visible_permissions
from dashboard.accounts.guards import require_role
from dashboard.accounts.rights import Rights, Role

_PATIENCE_S: Final = 60


def read_report(rights: Rights, review: Review) -> Report:
    """Requires the operator role on the whole broker, because the listed changes to users belong to no vhost."""
    require_role(rights, Role.OPERATOR, review.broker)
    if review.is_closed:
        return decode_stored_report(review)
    try:
        access = load_visible_permissions(rights, review.broker)
    except PermissionsUnavailableError:
        # The draft shows the findings as unknown.
        return build_report(review, None, None, LiveAccess(), list_external_auth_backends(review.broker_id))
    return build_report(review, access.index, wait_for_all_findings(access, _PATIENCE_S), access.live, access.external)


def describe_unreviewed_users(rights: Rights, review: Review) -> str:
    """Return which users with access a review has no entries for, or ""."""
    if review.is_closed:
        # The report's users can be in vhosts that this member can't see.
        report = decode_stored_report(review)
        backends = " or ".join(report.external_backends)
        gaps = "The report lists connected users with unknown access." if report.clients or report.gaps else ""
        return f"{gaps} {backends and f'Users who sign in with {backends} were not reviewed.'}".strip()
    try:
        return load_visible_permissions(rights, review.broker).describe_unlisted_users(review.vhost, only_changes=False)
    except PermissionsUnavailableError as error:
        return f"Connected users are unknown. {error.detail}"


def export_review_members(rights: Rights, review: Review) -> str:
    """Return the JSON list of Warren's members and tokens. This requires the administrator role on all brokers."""
    require_role(rights, Role.ADMINISTRATOR)
    if review.is_closed and not review.members:
        raise Http404(NOT_RECORDED)
    return review.members or encode_current_members(review)

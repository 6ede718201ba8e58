"""The URL patterns of this package's pages."""

from dashboard.access.views import (
    connections,
    edits,
    everywhere,
    findings,
    lists,
    matches,
    objects,
    permissions,
    review_reports,
    reviews,
    suggestion,
    trials,
    usage,
)

urlpatterns = [
    *permissions.urlpatterns,
    *edits.urlpatterns,
    *connections.urlpatterns,
    *everywhere.urlpatterns,
    *findings.urlpatterns,
    *lists.urlpatterns,
    *matches.urlpatterns,
    *objects.urlpatterns,
    *usage.urlpatterns,
    *review_reports.urlpatterns,
    *reviews.urlpatterns,
    *trials.urlpatterns,
    *suggestion.urlpatterns,
]

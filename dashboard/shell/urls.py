"""The URL patterns of this package's pages."""

from dashboard.shell.views import components, legacy_redirects, lists, manual, matches, pins, scope, search

urlpatterns = [
    *lists.urlpatterns,
    *search.urlpatterns,
    *matches.urlpatterns,
    *pins.urlpatterns,
    *components.urlpatterns,
    *manual.urlpatterns,
    *legacy_redirects.urlpatterns,
    *scope.urlpatterns,
]

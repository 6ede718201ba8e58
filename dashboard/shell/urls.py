"""The URL patterns of this package's pages."""

from dashboard.shell.views import components, lists, manual, matches, pins, results, scope, search

urlpatterns = [
    *lists.urlpatterns,
    *search.urlpatterns,
    *matches.urlpatterns,
    *pins.urlpatterns,
    *results.urlpatterns,
    *components.urlpatterns,
    *manual.urlpatterns,
    *scope.urlpatterns,
]

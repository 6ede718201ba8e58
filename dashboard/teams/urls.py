"""The URL patterns of this package's pages."""

from dashboard.teams.views import queue_owners, teams

urlpatterns = [*teams.urlpatterns, *queue_owners.urlpatterns]

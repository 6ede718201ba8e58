"""The URL patterns of this package's pages."""

from dashboard.operations.views import jobs, operations, policies

urlpatterns = [*policies.urlpatterns, *jobs.urlpatterns, *operations.urlpatterns]

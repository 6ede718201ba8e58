"""The URL patterns of this package's pages."""

from dashboard.topology.views import exchange, graph, retry

urlpatterns = [*exchange.urlpatterns, *graph.urlpatterns, *retry.urlpatterns]

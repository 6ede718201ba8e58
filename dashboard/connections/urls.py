"""The URL patterns of this package's pages."""

from dashboard.connections.views import connection, publishers

urlpatterns = [*connection.urlpatterns, *publishers.urlpatterns]

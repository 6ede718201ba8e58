"""The URL patterns of this package's pages."""

from dashboard.overview import views

urlpatterns = [*views.urlpatterns]

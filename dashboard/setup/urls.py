"""The URL patterns of this package's pages."""

from dashboard.setup import views

urlpatterns = [*views.urlpatterns]

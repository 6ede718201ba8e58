"""The URL patterns of this package's pages."""

from dashboard.core.time_range import views

urlpatterns = [*views.urlpatterns]

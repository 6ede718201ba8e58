"""The URL patterns of this package's pages."""

from dashboard.web.time_range import views

urlpatterns = [*views.urlpatterns]

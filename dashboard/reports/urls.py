"""The URL patterns of this package's pages."""

from dashboard.reports import views

urlpatterns = views.urlpatterns

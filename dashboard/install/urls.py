"""The URL patterns of this package's pages."""

from dashboard.install import views

urlpatterns = [*views.urlpatterns]

"""The URL patterns of this package's pages."""

from dashboard.audit_log import views

urlpatterns = [*views.urlpatterns]

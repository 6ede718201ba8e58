"""The URL patterns of this package's pages."""

from dashboard.charts import views

urlpatterns = views.urlpatterns

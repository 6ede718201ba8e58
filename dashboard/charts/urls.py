"""The URL patterns of this package's pages."""

from dashboard.charts import views
from dashboard.charts.dashboards import urls as dashboards

urlpatterns = [*views.urlpatterns, *dashboards.urlpatterns]

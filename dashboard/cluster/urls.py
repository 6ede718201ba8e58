"""The URL patterns of this package's pages."""

from dashboard.cluster.views import (
    broker_settings,
    definitions,
    flow_probe,
    load_tests,
    nodes,
    readiness,
    retention,
)

urlpatterns = [
    *nodes.urlpatterns,
    *readiness.urlpatterns,
    *definitions.urlpatterns,
    *flow_probe.urlpatterns,
    *load_tests.urlpatterns,
    *broker_settings.urlpatterns,
    *retention.urlpatterns,
]

"""The root URL configuration."""

from django.urls import URLPattern, URLResolver, include, path

from dashboard.access import urls as access
from dashboard.accounts import urls as accounts
from dashboard.accounts.views.own_account import sign_in
from dashboard.alerts import urls as alerts
from dashboard.audit_log import views as audit_log
from dashboard.charts import urls as charts
from dashboard.cluster import urls as cluster
from dashboard.connections import urls as connections
from dashboard.core import urls as core
from dashboard.core.config.base_path import BASE_PATH
from dashboard.dashboards import urls as dashboards
from dashboard.install import urls as install
from dashboard.messages import urls as messages
from dashboard.operations import urls as operations
from dashboard.overview import views as overview
from dashboard.problems import urls as problems
from dashboard.queues import urls as queues
from dashboard.reports import views as reports
from dashboard.setup import urls as setup
from dashboard.shell import urls as shell
from dashboard.teams import urls as teams
from dashboard.timeline import urls as timeline
from dashboard.topology import urls as topology

# All features share the URL namespace `pages`.
_pages = [
    *access.urlpatterns,
    *accounts.urlpatterns,
    *alerts.urlpatterns,
    *audit_log.urlpatterns,
    *charts.urlpatterns,
    *dashboards.urlpatterns,
    *cluster.urlpatterns,
    *connections.urlpatterns,
    *core.urlpatterns,
    *install.urlpatterns,
    *messages.urlpatterns,
    *operations.urlpatterns,
    *overview.urlpatterns,
    *problems.urlpatterns,
    *queues.urlpatterns,
    *reports.urlpatterns,
    *setup.urlpatterns,
    *shell.urlpatterns,
    *teams.urlpatterns,
    *timeline.urlpatterns,
    *topology.urlpatterns,
]
_routes: list[URLPattern | URLResolver] = [
    path("", include((_pages, "pages"))),
    path("account/", include((accounts.account_patterns, "accounts"))),
    # allauth reverses this name when a login stage is canceled or times out.
    path("account/sign-in", sign_in, name="account_login"),
    path("account/second-factor/", include("dashboard.accounts.second_factor.urls")),
    path("account/sso/", include("dashboard.accounts.sso.views")),
    path("api/v1/", include("dashboard.shell.api.urls")),
    path("", include("dashboard.integrations.gateway.views")),
]
urlpatterns = [path(f"{BASE_PATH[1:]}/", include(_routes))] if BASE_PATH else _routes

handler400 = "dashboard.shell.views.errors.bad_request"
handler403 = "dashboard.shell.views.errors.permission_denied"
handler404 = "dashboard.shell.views.errors.not_found"
handler500 = "dashboard.core.server_errors.respond_to_server_error"

"""The root URL configuration."""

from __future__ import annotations

from django.urls import URLPattern, URLResolver, include, path

from dashboard.accounts.views.own_account import sign_in
from dashboard.config.base_path import BASE_PATH

_routes: list[URLPattern | URLResolver] = [
    path("", include("dashboard.pages.urls")),
    path("account/", include("dashboard.accounts.urls")),
    # allauth reverses this name when a login stage is canceled or times out.
    path("account/sign-in", sign_in, name="account_login"),
    path("account/second-factor/", include("dashboard.accounts.second_factor.urls")),
    path("account/sso/", include("dashboard.accounts.sso.views")),
    path("api/v1/", include("dashboard.shell.api.urls")),
    path("", include("dashboard.integrations.gateway.views")),
]
urlpatterns = [path(f"{BASE_PATH[1:]}/", include(_routes))] if BASE_PATH else _routes

handler403 = "dashboard.shell.views.errors.permission_denied"
handler404 = "dashboard.shell.views.errors.not_found"
handler500 = "dashboard.web.server_errors.respond_to_server_error"

"""URL patterns for the account pages."""

from __future__ import annotations

from django.urls import path
from django.urls.resolvers import URLPattern

from dashboard.accounts.views import own_account as views

app_name = "accounts"
urlpatterns: list[URLPattern] = [
    path("sign-in", views.sign_in, name="sign_in"),
    path("sign-out", views.sign_out, name="sign_out"),
    path("invitation/<slug:secret>", views.accept_invitation, name="invitation"),
    path("password", views.change_password, name="password"),
    path("tokens", views.token_list, name="tokens"),
    path("tokens/<id:pk>/revoke", views.revoke_token, name="revoke_token"),
]

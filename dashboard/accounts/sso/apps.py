"""The Django app for single sign-on."""

from django.apps import AppConfig


class SsoConfig(AppConfig):
    name = "dashboard.accounts.sso"
    label = "sso"

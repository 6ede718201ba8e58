"""Django app configuration for confirmations."""

from django.apps import AppConfig


class ConfirmationsConfig(AppConfig):
    name = "dashboard.common.confirmations"
    label = "confirmations"

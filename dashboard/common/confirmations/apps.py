"""Django app configuration for confirmations."""

from __future__ import annotations

from django.apps import AppConfig


class ConfirmationsConfig(AppConfig):
    name = "dashboard.common.confirmations"
    label = "confirmations"

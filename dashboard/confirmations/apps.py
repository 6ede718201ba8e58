"""The Django app of confirmations."""

from __future__ import annotations

from django.apps import AppConfig


class ConfirmationsConfig(AppConfig):
    """Stores the previews that wait for a confirmation."""

    name = "dashboard.confirmations"
    label = "confirmations"

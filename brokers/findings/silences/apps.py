"""Django app configuration for brokers.findings.silences."""

from django.apps import AppConfig


class SilencesConfig(AppConfig):
    name = "brokers.findings.silences"
    label = "health"

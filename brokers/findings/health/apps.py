"""Django app configuration for brokers.findings.health."""

from django.apps import AppConfig


class HealthConfig(AppConfig):
    name = "brokers.findings.health"
    label = "health"

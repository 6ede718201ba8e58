"""Django app configuration for brokers.alerts."""

from django.apps import AppConfig


class AlertsConfig(AppConfig):
    name = "brokers.alerts"
    label = "alerts"

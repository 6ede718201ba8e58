"""Django app configuration for brokers.periodic."""

from django.apps import AppConfig


class PeriodicConfig(AppConfig):
    name = "brokers.periodic"
    label = "periodic"

"""Django app configuration for brokers.jobs.periodic."""

from django.apps import AppConfig


class PeriodicConfig(AppConfig):
    name = "brokers.jobs.periodic"
    label = "periodic"

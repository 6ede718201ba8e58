"""Django app configuration for brokers.metrics.series."""

from django.apps import AppConfig


class SeriesConfig(AppConfig):
    name = "brokers.metrics.series"
    label = "series"

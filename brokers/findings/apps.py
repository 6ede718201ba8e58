"""Django app configuration for brokers.findings."""

from django.apps import AppConfig


class ProblemsConfig(AppConfig):
    name = "brokers.findings"
    label = "problems"

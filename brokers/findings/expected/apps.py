"""Django app configuration for brokers.findings.expected."""

from django.apps import AppConfig


class ExpectedConfig(AppConfig):
    name = "brokers.findings.expected"
    label = "health"

"""Django app configuration for automatic scans."""

from django.apps import AppConfig


class AutoScansConfig(AppConfig):
    name = "brokers.auto_scans"
    label = "auto_scans"

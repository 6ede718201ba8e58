"""Django app configuration for followed queues."""

from django.apps import AppConfig


class FollowedConfig(AppConfig):
    name = "brokers.messages.followed"
    label = "auto_scans"

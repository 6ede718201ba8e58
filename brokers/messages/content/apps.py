"""Django app configuration."""

from django.apps import AppConfig


class ContentConfig(AppConfig):
    name = "brokers.messages.content"
    label = "content"

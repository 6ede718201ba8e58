"""Django app configuration for brokers.messages."""

from django.apps import AppConfig


class MessagesConfig(AppConfig):
    """The label is custom, because django.contrib.messages already uses `messages`."""

    name = "brokers.messages"
    label = "letters"

    def ready(self) -> None:
        from brokers.messages import registration  # noqa: PLC0415 - models are there only now

        registration.register_jobs()

"""Django app configuration for brokers.polling."""

from typing import Any

from django.apps import AppConfig
from django.db.models.signals import post_save


class CollectConfig(AppConfig):
    name = "brokers.polling"
    label = "collect"

    def ready(self) -> None:
        """Create a PollState for every new broker.

        A signal is used because the registry, which creates brokers, must not depend on this package.
        """
        from brokers.registry.models import Broker  # noqa: PLC0415 (models exist from here on)

        post_save.connect(_create_poll_state, sender=Broker, dispatch_uid="collect.give_state")


def _create_poll_state(sender: object, instance: Any, created: bool, raw: bool = False, **_: object) -> None:  # noqa: ARG001
    from brokers.polling.models import PollState  # noqa: PLC0415

    if created and not raw:
        PollState.objects.get_or_create(broker=instance)

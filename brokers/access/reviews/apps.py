"""The Django app of access reviews."""

from typing import Any

from django.apps import AppConfig


class ReviewsConfig(AppConfig):
    name = "brokers.access.reviews"
    label = "reviews"

    def ready(self) -> None:
        from brokers.access.signals import plan_finished  # noqa: PLC0415 - models are loaded only now

        plan_finished.connect(_on_access_plan_finished, dispatch_uid="reviews")


def _on_access_plan_finished(plan: Any, **_: Any) -> None:
    from brokers.access.reviews.lifecycle import update_reviews_after_permission_changes  # noqa: PLC0415 - only processes that apply plans need it

    update_reviews_after_permission_changes(plan)

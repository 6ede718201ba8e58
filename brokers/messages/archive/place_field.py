"""Hides encrypted messages from release 1.1, which would publish their empty content columns.

That release selects rows by the places `here` and `leaving`. A row that points to a segment stores another value for
these two. The field translates in both directions, so only raw SQL sees the difference.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, TypeVar

from django.db import models
from django.db.models.functions import Cast
from django.db.models.lookups import In

from brokers.core.large_tables import match_unindexed

SEALED_PLACES: Final = {"here": "sealed", "leaving": "sealed_out"}
_PLACES: Final = {sealed: place for place, sealed in SEALED_PLACES.items()}

Row = TypeVar("Row", bound=models.Model)

if TYPE_CHECKING:
    _CharField = models.CharField[str, str]
else:
    _CharField = models.CharField


class PlaceField(_CharField):
    """The `place` column. The lookup `place__stored_in` compares the stored values without translating them."""

    def from_db_value(self, value: str, *_: object) -> str:
        return _PLACES.get(value, value)

    def pre_save(self, model_instance: Any, add: bool) -> Any:
        place = super().pre_save(model_instance, add)
        return place if model_instance.segment_id is None else SEALED_PLACES.get(place, place)

    def deconstruct(self) -> Any:
        """Appear as a text column in migrations, which must see the stored values."""
        name, _, args, kwargs = super().deconstruct()
        return name, "django.db.models.CharField", args, kwargs

    def clone(self) -> Any:
        return models.CharField(**self.deconstruct()[3])


def select_stored_value(field: models.Field[Any, Any]) -> str | Cast:
    """Return the argument for `values_list` that reads any field without translation, for copying rows."""
    return Cast(field.attname, models.TextField()) if isinstance(field, PlaceField) else field.attname


def match_place_unindexed(place: str) -> models.Q:
    """Use this beside a list of IDs. Otherwise, SQLite reads all rows with that place."""
    return match_unindexed("place", place, SEALED_PLACES.get(place, place))


class _InEitherForm(In):
    def __init__(self, lhs: Any, rhs: Any) -> None:
        places = [rhs] if isinstance(rhs, str) else list(rhs)
        super().__init__(lhs, places + [SEALED_PLACES[place] for place in places if place in SEALED_PLACES])


PlaceField.register_lookup(_InEitherForm, "exact")
PlaceField.register_lookup(_InEitherForm, "in")
PlaceField.register_lookup(In, "stored_in")


class PlaceQuerySet(models.QuerySet[Row]):
    """Writes the form of a place that fits each row."""

    def update(self, **changes: Any) -> int:
        place = changes.get("place", "")
        if not isinstance(place, str):
            raise TypeError("Set `place` to a constant. An expression could expose the row to an older release.")
        if place in SEALED_PLACES:
            unencrypted = models.When(segment=None, then=models.Value(str(place)))
            changes["place"] = models.Case(unencrypted, default=models.Value(SEALED_PLACES[place]))
        return super().update(**changes)

"""Stores a selection of names in a model."""

from django.db import models

from brokers.registry.selection import NameSelection


class SelectsNames(models.Model):
    """A model that selects objects by name. Read and write `selection`."""

    stored_selection = models.JSONField(default=dict, blank=True)

    class Meta:
        abstract = True

    @property
    def selection(self) -> NameSelection:
        return NameSelection.from_stored(self.stored_selection)

    @selection.setter
    def selection(self, selection: NameSelection) -> None:
        self.stored_selection = selection.to_stored()

"""The forms for adding a favorite and for saving a view."""

from django import forms
from django.utils.http import url_has_allowed_host_and_scheme

from dashboard.accounts.models import Pin
from dashboard.core.forms.base import Form
from dashboard.core.forms.fields import Checkbox, Choice, Name, Text


class FavoriteForm(Form):
    """Adds or removes a favorite queue or exchange. `name` is optional, because the default exchange's is empty."""

    kind = Choice(choices=[(kind.value, kind.label) for kind in (Pin.Kind.QUEUE, Pin.Kind.EXCHANGE)], required=True)
    vhost = Name(required=True, max_length=255)
    name = Name(max_length=255)
    favorite = Checkbox()


class SavedViewForm(Form):
    name = Text("Name", required=True, max_length=60, error_messages={"required": "Enter a name."})
    path = Name(required=True, max_length=4000, error_messages={"max_length": "This page's URL is too long to save."})

    def clean_path(self) -> str:
        """Accept only a path on this site."""
        path: str = self.cleaned_data["path"]
        if not (path.startswith("/") and path.isprintable() and url_has_allowed_host_and_scheme(path, None)):
            raise forms.ValidationError("Only Warren's own pages can be saved.")
        return path

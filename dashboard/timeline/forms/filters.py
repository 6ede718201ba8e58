"""The timeline's filters."""

from collections.abc import Collection

from django import forms
from django.http import QueryDict

from dashboard.core.forms import fields
from dashboard.core.forms.base import Form
from dashboard.timeline.queries import Category


class TimelineFilter(Form):
    """The form for filtering the timeline. A field with an invalid value shows an error and is not applied."""

    q = fields.Text("Search", max_length=200, attrs={"type": "search", "placeholder": "Name, member or text"})

    def __init__(self, categories: Collection[Category], data: QueryDict) -> None:
        super().__init__(data, auto_id="f-timeline-%s")
        choices = [("", "All types"), *((one.value, one.label) for one in Category if one in categories)]
        self.fields["type"] = forms.ChoiceField(label="Type", choices=choices, required=False)
        self.scope_params = {name: data[name] for name in ("vhost", "name") if data.get(name)}

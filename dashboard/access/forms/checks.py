"""Forms on the Access pages for checking permissions, accepting a security risk and setting a password."""

from collections.abc import Mapping
from itertools import groupby
from operator import attrgetter
from typing import Final

from django import forms
from django.urls import reverse

from dashboard.access.queries.all_brokers import OBJECT_OPERATIONS
from dashboard.access.queries.permission_check import OPERATION_WORDS
from dashboard.core.forms.base import Form
from dashboard.core.forms.fields import PROSE, Checkbox, Choice, Name, Secret, Text

_SUGGESTED: Final = ("user", "queue", "destination", "source", "exchange", "dlx", "ae")
_OPERATIONS: Final = [
    (area, [(operation.name, operation.label) for operation in operations])
    for area, operations in groupby(OPERATION_WORDS, attrgetter("group_heading"))
]


class AccessCheckForm(Form):
    """Only renders the fields: validation is shared with the API. access.css hides the fields that don't apply."""

    user = Name("User", example="Any user")
    operation = Choice("Operation", choices=_OPERATIONS)
    queue = Name("Queue")
    source = Name("Source exchange")
    destination = Name("Destination exchange")
    exchange = Name("Exchange", example="Default exchange")
    routing_key = Name("Routing key")
    dlx = Name("Dead-letter exchange", example="None")
    ae = Name("Alternate exchange", example="None")
    vhost = Name(widget=forms.HiddenInput)

    def __init__(self, broker_id: int, params: Mapping[str, str]) -> None:
        # The edit dialog opens over this form and has fields with the same names.
        super().__init__(initial=dict(params), auto_id="ask-%s")
        url = reverse("pages:access_names", args=[broker_id])
        for name in _SUGGESTED:
            self.fields[name].widget.attrs |= {
                "list": f"names-{name}",
                "dir": "auto",
                "hx-get": f"{url}?field={name}",
                "hx-trigger": "focus once, input changed delay:150ms",
                "hx-include": "closest form",
                "hx-target": f"#names-{name}",
                "hx-swap": "innerHTML",
                "hx-push-url": "false",
                "hx-sync": "this:queue last",
            }


class AllBrokersCheckForm(Form):
    """Only renders the fields, and doesn't validate the submitted values."""

    user = Name("User", example="Any user")
    operation = Choice(
        "Operation",
        choices=[("", "Any operation"), *((name, words.capitalize()) for name, words in OBJECT_OPERATIONS.items())],
    )
    name = Name("Queue or exchange")
    vhost = Name(widget=forms.HiddenInput)


class AcceptRiskForm(Form):
    reason = Text("Reason", required=True, max_length=2000, attrs=PROSE, error_messages={"required": "Enter a reason."})
    days = Choice(
        hint="The silence ends early if the permission changes. Access reviews list it as an accepted risk.",
        required=True,
        initial=30,
        choices=[(days, f"{days} days") for days in (30, 90, 365)],
    )
    alike = Checkbox()

    def __init__(self, data: Mapping[str, str] | None, alike: int) -> None:
        super().__init__(data)
        if alike > 1:
            self.fields["alike"].label = f"Silence all {alike:,} similar risks"
        else:
            del self.fields["alike"]


class NewPasswordForm(Form):
    """The form for setting a RabbitMQ user's password. If the field is left blank, a password is generated."""

    password = Secret("New password", "Leave blank to generate a password. It is shown only once.")

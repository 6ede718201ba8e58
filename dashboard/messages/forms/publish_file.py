"""The form that publishes a file of messages."""

from typing import Final

from django import forms

from dashboard.core.forms.fields import Name
from dashboard.messages.forms.publish import PublishTargetForm

MAX_FILE_BYTES: Final = 2 << 30


class PublishFileForm(PublishTargetForm):
    key = Name("Routing key", "Leave blank to use each message's own key.")
    file = forms.FileField(
        label="File",
        help_text=(
            "A Warren export, JSON from the management API, rabbitmqadmin or rabtap, or a ZIP file of a dump folder. "
            f"Up to {MAX_FILE_BYTES >> 30} GiB."
        ),
        error_messages={"required": "Choose a file.", "empty": "The file is empty."},
    )

    def clean(self) -> None:
        self.add_errors(self.find_target_errors())

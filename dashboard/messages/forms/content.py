"""Forms for managing masking rules, schemas and decoding rules, and for revealing a message's masked values."""

import json
from collections.abc import Mapping
from typing import Any

from django import forms
from django.core.files.uploadedfile import UploadedFile

from brokers.messages.content.masking.detectors import DETECTORS
from brokers.messages.content.models import BodyFormat, BodySchema, DecodingRule, MaskingRule
from brokers.messages.content.trace_links import EXAMPLE_TEMPLATE, MAX_TEMPLATE_LENGTH
from brokers.messages.content.uploads import MAX_UPLOAD_BYTES
from dashboard.core.forms.base import Form
from dashboard.core.forms.fields import PROSE, Choice, Text
from dashboard.messages.actions.reveal import MAX_REASON

_DETECTOR = f"{MaskingRule.Kind.DETECTOR}:"


class MaskingRuleForm(Form):
    """The form for a masking rule. The user either enters a pattern or selects a built-in one."""

    kind = Choice(
        "Mask by",
        required=True,
        choices=[
            *(choice for choice in MaskingRule.Kind.choices if choice[0] != MaskingRule.Kind.DETECTOR),
            ("Built-in patterns", [(f"{_DETECTOR}{name}", detector.label) for name, detector in DETECTORS.items()]),
        ],
    )
    pattern = Text("Name, path or expression", mono=True, max_length=500)

    def clean(self) -> dict[str, Any]:
        kind = self.cleaned_data.get("kind", "")
        if kind.startswith(_DETECTOR):
            return {"kind": MaskingRule.Kind.DETECTOR.value, "pattern": kind.removeprefix(_DETECTOR)}
        if not self.cleaned_data.get("pattern"):
            self.add_errors({"pattern": "Enter a field name, a path or a regular expression."})
        return self.cleaned_data


class MaskingTestForm(Form):
    sample = Text("Sample body", rows=6, required=True, max_length=100_000, example='{"password": "hunter2"}')


class _MultipleFileInput(forms.FileInput):
    allow_multiple_selected = True


class _MultipleFileField(forms.Field):
    """A field for several uploaded files. Its value maps each file name to the file's content."""

    widget = _MultipleFileInput

    def to_python(self, value: Any) -> dict[str, bytes]:
        uploads: list[UploadedFile[bytes]] = value or []
        if sum(upload.size or 0 for upload in uploads) > MAX_UPLOAD_BYTES:
            raise forms.ValidationError(f"The files are larger than {MAX_UPLOAD_BYTES >> 20} MiB in total.")
        files = {upload.name or "": upload.read() for upload in uploads}
        if len(files) < len(uploads):
            raise forms.ValidationError("Two files have the same name. Upload a descriptor set instead.")
        return files


class SchemaForm(Form):
    files = _MultipleFileField(  # type: ignore[assignment] # Django moves declared fields off the class
        label="Files",
        help_text="For Protobuf, select a descriptor set or .proto files. Include every imported file. For Avro, "
        "select .avsc files.",
        error_messages={"required": "Select at least one file."},
    )
    name = Text(
        "Name",
        "Leave blank to use the name of the first file. If a schema already has this name, Warren replaces it.",
        max_length=100,
    )

    @property
    def schema_name(self) -> str:
        """The entered name of the schema, or else the name of the first uploaded file. The form must be valid."""
        return str(self.cleaned_data["name"] or next(iter(self.cleaned_data["files"]))[:100])


class DecodingRuleForm(Form):
    """Each choice of the `decoder` field is a JSON-encoded list: [format, schema name, type name]."""

    match = Choice(
        "Match by", required=True, choices=DecodingRule.Match.choices, initial=DecodingRule.Match.QUEUE.value
    )
    pattern = Text("Pattern", "Use * as a wildcard.", example="orders.*", mono=True, required=True, max_length=255)
    decoder = Choice("Decode as", required=True)

    def __init__(self, data: Mapping[str, Any] | None = None) -> None:
        super().__init__(data)
        by_schema = [
            (schema.name, [(json.dumps([schema.format, schema.name, name]), name) for name in schema.types])
            for schema in BodySchema.objects.defer("content")
        ]
        labels = {BodyFormat.PROTOBUF: "Protobuf (field numbers only)", BodyFormat.AVRO: "Avro container file"}
        plain = [(json.dumps([each.value, "", ""]), labels.get(each, each.label)) for each in BodyFormat]
        self.fields["decoder"].choices = [*by_schema, ("Without a schema", plain)]  # type: ignore[attr-defined]

    def clean_decoder(self) -> list[str]:
        return list(json.loads(self.cleaned_data["decoder"]))


class FailureMappingForm(Form):
    """The form for the headers or body fields in which an application records its failures."""

    pattern = Text(
        "Dead-letter queue", "Use * as a wildcard.", example="orders.*.dlq", mono=True, required=True, max_length=255
    )
    error = Text("Error", example="header.x-reason", mono=True, max_length=255)
    trace = Text("Stack trace", example="body.failure.stack", mono=True, max_length=255)
    source_queue = Text(
        "Source queue",
        "A replay sends each message to the queue named in this field.",
        example="header.x-failed-in",
        mono=True,
        max_length=255,
    )
    group_by = Text(
        "Also group by", "Each value gets its own failure group.", example="body.tenant", mono=True, max_length=255
    )


class TraceLinkForm(Form):
    url_template = Text(
        "URL template",
        "Leave blank to remove the link.",
        example=EXAMPLE_TEMPLATE,
        rows=4,
        max_length=MAX_TEMPLATE_LENGTH,
    )


class RevealForm(Form):
    reason = Text(
        "Reason",
        example="Support ticket 4821",
        required=True,
        max_length=MAX_REASON,
        attrs=PROSE,
        error_messages={"required": "Enter a reason."},
    )


class ExportRevealForm(Form):
    reveal = Text(
        "Reason",
        example="Support ticket 4821",
        max_length=MAX_REASON,
        attrs=PROSE,
        help_text="Required to download the original values. The audit log records your name and reason.",
    )


class LedgerRevealForm(RevealForm):
    message_id = Text(
        "Message ID", max_length=255, help_text="Enter the complete ID, or leave empty to list the messages."
    )

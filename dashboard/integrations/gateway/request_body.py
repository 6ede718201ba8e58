"""Parses the bodies of gateway write requests."""

from __future__ import annotations

import codecs
from io import BytesIO
from typing import Any

import msgspec
from django.core.exceptions import SuspiciousOperation
from django.core.files.uploadedfile import UploadedFile
from django.http import HttpRequest
from django.http.multipartparser import MultiPartParserError

from brokers.core.text_encoding import FileError, decode_text, parse_json
from dashboard.accounts.audit import ActionRefusedError

_HOW_TO_UPLOAD = "Upload the definitions in the form field `file`: curl -F file=@definitions.json"


def parse_json_body(body: bytes, *, required: bool) -> dict[str, Any]:
    """Parse a JSON request body into a dict.

    If the JSON is invalid, return an empty dict, or raise ActionRefusedError if `required` is true. Pass
    `required=True` if the body is needed for auditing or permission checks.
    """
    if not body.strip():
        return {}
    try:
        fields = msgspec.json.decode(body.removeprefix(codecs.BOM_UTF8))
    except (ValueError, RecursionError) as error:
        if not required:
            return {}
        raise ActionRefusedError(f"The request body is not valid JSON in UTF-8: {error}") from error
    return fields if isinstance(fields, dict) else {}


def read_uploaded_json_file(request: HttpRequest, body: bytes) -> bytes:
    """Return the content of the JSON file uploaded in a multipart request, encoded as UTF-8.

    Raises ActionRefusedError if the file is missing or invalid.
    """
    try:
        _, files = request.parse_file_upload({**request.META, "CONTENT_LENGTH": len(body)}, BytesIO(body))
    except (MultiPartParserError, SuspiciousOperation) as error:
        raise ActionRefusedError(f"Invalid multipart body. {_HOW_TO_UPLOAD}") from error
    try:
        upload = files.get("file")
        if not isinstance(upload, UploadedFile):
            raise ActionRefusedError(f"The request has no file. {_HOW_TO_UPLOAD}")
        text = decode_text(upload.read())
        parse_json(text)
    except FileError as error:
        raise ActionRefusedError(str(error)) from error
    finally:
        for _, uploads in files.lists():
            for part in uploads:
                part.close()
    return text.encode()

"""The body of a request that changes a broker."""

from __future__ import annotations

import codecs
from io import BytesIO
from typing import Any

import msgspec
from django.core.exceptions import SuspiciousOperation
from django.core.files.uploadedfile import UploadedFile
from django.http import HttpRequest
from django.http.multipartparser import MultiPartParserError

from brokers.text_encoding import FileError, decode_text, parse_json
from dashboard.accounts.audit import ActRefusedError

_HOW_TO_UPLOAD = "Upload the definitions in the form field `file`: curl -F file=@definitions.json"


def read_fields(body: bytes, *, required: bool) -> dict[str, Any]:
    """Return the fields of a JSON body. Raises ActRefusedError if valid JSON is `required` and the body isn't.

    The audit log and the lockout check depend on the fields, so Warren must be able to read what the broker would.
    """
    if not body.strip():
        return {}
    try:
        fields = msgspec.json.decode(body.removeprefix(codecs.BOM_UTF8))
    except (ValueError, RecursionError) as error:
        if not required:
            return {}
        raise ActRefusedError(f"The request body is not valid JSON in UTF-8: {error}") from error
    return fields if isinstance(fields, dict) else {}


def read_upload(request: HttpRequest, body: bytes) -> bytes:
    """Return the JSON file of a multipart body as UTF-8. Raises ActRefusedError."""
    try:
        _, files = request.parse_file_upload({**request.META, "CONTENT_LENGTH": len(body)}, BytesIO(body))
    except (MultiPartParserError, SuspiciousOperation) as error:
        raise ActRefusedError(f"Invalid multipart body. {_HOW_TO_UPLOAD}") from error
    try:
        upload = files.get("file")
        if not isinstance(upload, UploadedFile):
            raise ActRefusedError(f"The request has no file. {_HOW_TO_UPLOAD}")
        text = decode_text(upload.read())
        parse_json(text)
    except FileError as error:
        raise ActRefusedError(str(error)) from error
    finally:
        for _, uploads in files.lists():
            for part in uploads:
                part.close()
    return text.encode()

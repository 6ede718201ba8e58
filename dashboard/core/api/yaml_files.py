"""Reads a file of rules, teams or dashboards from a request body."""

from collections.abc import Callable
from typing import Final

from django.http import HttpRequest

from brokers.alerts.files.rules_file import LARGEST, RulesFileError
from dashboard.core.api.errors import ProblemError

FILE_BODY: Final = {
    "requestBody": {
        "required": True,
        "description": f"A YAML or JSON file of up to {LARGEST // 1_000_000} MB.",
        "content": {"application/octet-stream": {"schema": {"type": "string", "format": "binary"}}},
    }
}


def parse_file_body[Content](request: HttpRequest, parse: Callable[[bytes], Content]) -> Content:
    if request.content_type == "multipart/form-data":
        raise ProblemError(422, errors={"body": "Send the file itself as the body: curl --data-binary @FILE."})
    try:
        # Unlike `request.body`, reading the stream isn't limited to 2.5 MB.
        return parse(request.read(LARGEST + 1))
    except RulesFileError as error:
        raise ProblemError(422, errors={"body": str(error)}) from error

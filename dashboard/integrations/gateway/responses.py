"""Builds gateway responses, either forwarded from the broker or generated in RabbitMQ's format."""

from http import HTTPStatus
from typing import Any, Final

import msgspec
from django.http import HttpResponse

from brokers.rabbitmq.http.client import BrokerResponse
from brokers.rabbitmq.http.session import Limits

# Timeouts as long as rabbitmqadmin's, because imports and large lists are slow on a busy broker.
LIMITS: Final = Limits(read=110.0, total=120.0)


def convert_to_django_response(answer: BrokerResponse) -> HttpResponse:
    if answer.status == HTTPStatus.NOT_ACCEPTABLE:
        # 3.x returns this for an unknown path, because Warren accepts only JSON.
        return build_not_found_response()
    response = HttpResponse(answer.body, status=answer.status, content_type=answer.content_type or "application/json")
    response.headers["Cache-Control"] = "no-store"
    if answer.location:
        # Clients read a new binding's key from this header, which RabbitMQ sets to a relative URL.
        response.headers["Location"] = answer.location
    return response


def build_json_response(value: Any, status: HTTPStatus = HTTPStatus.OK) -> HttpResponse:
    """Return a JSON response that clients must not cache."""
    return HttpResponse(
        msgspec.json.encode(value),
        status=status,
        content_type="application/json",
        headers={"Cache-Control": "no-store"},
    )


def build_not_found_response() -> HttpResponse:
    return build_error_response(HTTPStatus.NOT_FOUND, "Object Not Found", "Not Found")


def build_error_response(status: HTTPStatus, error: str, reason: str) -> HttpResponse:
    """Return an error response in RabbitMQ's format."""
    return build_json_response({"error": error, "reason": reason}, status)

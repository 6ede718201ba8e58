"""The gateway's answers: a broker's as it came, or Warren's own in RabbitMQ's form."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any, Final

import msgspec
from django.http import HttpResponse

from brokers.rabbitmq.http import Answer, Limits

# As patient as rabbitmqadmin: an import or a long list takes a busy broker its time.
LIMITS: Final = Limits(read=110.0, total=120.0)


def from_broker(answer: Answer) -> HttpResponse:
    """Return a broker's answer as it came."""
    if answer.status == HTTPStatus.NOT_ACCEPTABLE:
        # 3.x returns this for an unknown path, because Warren accepts only JSON.
        return not_found()
    response = HttpResponse(answer.body, status=answer.status, content_type=answer.content_type or "application/json")
    response.headers["Cache-Control"] = "no-store"
    if answer.location:
        # A client learns the key of a new binding from it. RabbitMQ gives it as a relative address.
        response.headers["Location"] = answer.location
    return response


def as_json(value: Any, status: HTTPStatus = HTTPStatus.OK) -> HttpResponse:
    """Return an answer that Warren made or cut."""
    return HttpResponse(
        msgspec.json.encode(value),
        status=status,
        content_type="application/json",
        headers={"Cache-Control": "no-store"},
    )


def not_found() -> HttpResponse:
    """Return RabbitMQ's 404."""
    return refused(HTTPStatus.NOT_FOUND, "Object Not Found", "Not Found")


def refused(status: HTTPStatus, error: str, reason: str) -> HttpResponse:
    """Return an error in the form in which RabbitMQ has them."""
    return as_json({"error": error, "reason": reason}, status)

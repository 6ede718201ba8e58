"""Formats API errors as problem details (RFC 9457)."""

from collections.abc import Mapping
from http import HTTPStatus

from django.http import HttpResponse
from ninja import Schema
from pydantic import Field

CONTENT_TYPE = "application/problem+json"

# The default error message for each status.
DEFAULT_DETAILS: dict[int, str] = {
    400: "The request is malformed.",
    401: "Send a token (`Authorization: Bearer wrn_…`) or sign in. You can create tokens on your account page.",
    403: "You don't have permission to do this.",
    404: "Not found, or you don't have access to it.",
    405: "This endpoint does not support this method.",
    409: "The request conflicts with the current state.",
    413: "The request is too large.",
    422: "The request is invalid. See `errors` for each field.",
    429: "Too many requests. Try again after the time in the Retry-After header.",
    500: "Internal error. See Warren's log for details.",
    503: "Temporarily unavailable. Try again later.",
    504: "Outcome unknown: the broker did not respond, but it may still make the change.",
}


class Problem(Schema):
    """Problem details (RFC 9457)."""

    type: str = Field("about:blank", description="Always about:blank. The status identifies the kind of problem.")
    title: str = Field(description="The HTTP status text.")
    status: int = Field(description="The HTTP status.")
    detail: str = Field(description="The error message.")
    errors: dict[str, str] | None = Field(
        None, description="For 409 and 422: an error message for each invalid field or parameter."
    )


class ProblemError(Exception):
    """An error that is returned as an RFC 9457 response. `errors` maps field names to error messages."""

    def __init__(
        self,
        status: int,
        detail: str = "",
        errors: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(detail)
        self.status = status
        self.detail = detail
        self.errors = errors
        self.headers = headers


def build_error_response(
    status: int,
    detail: str = "",
    errors: Mapping[str, str] | None = None,
    headers: Mapping[str, str] | None = None,
) -> HttpResponse:
    """Build an RFC 9457 response. `detail` defaults to the only entry of `errors`, or else to the status's message."""
    if not detail:
        alone = next(iter(errors.values())) if errors and len(errors) == 1 else ""
        detail = alone or DEFAULT_DETAILS.get(status, "The request failed.")
    body = Problem(
        type="about:blank",
        title=HTTPStatus(status).phrase,
        status=status,
        detail=detail,
        errors=dict(errors) if errors else None,
    )
    answer = HttpResponse(
        body.model_dump_json(exclude_none=True), status=status, content_type=CONTENT_TYPE, headers=dict(headers or {})
    )
    if status == HTTPStatus.UNAUTHORIZED:
        answer.headers["WWW-Authenticate"] = 'Bearer realm="Warren"'
    return answer

"""Turns exceptions in API endpoints into error responses."""

from django.core.exceptions import PermissionDenied
from django.http import Http404, HttpRequest, HttpResponse
from ninja import NinjaAPI
from ninja.errors import HttpError, ValidationError

from brokers.core.text.field_errors import describe_pydantic_error
from brokers.jobs.services import JobError
from brokers.messages.errors import ContentUnavailableError
from brokers.messages.index.store import ScanUnavailableError
from brokers.registry.services import InvalidBrokerError
from dashboard.accounts.audit import ActionRefusedError
from dashboard.common.confirmations.api import describe_required_confirmation
from dashboard.common.confirmations.contract import ConfirmationRequiredError
from dashboard.core.api.errors import ProblemError, build_error_response
from dashboard.messages.actions.replay_request import InvalidReplayError


def install_error_handlers(api: NinjaAPI) -> None:
    """Register handlers that turn known exceptions into RFC 9457 error responses.

    Any other exception propagates to Django so that it is logged, and the client gets a generic 500 response.
    """
    handle = api.exception_handler
    handle(ProblemError)(lambda _, error: build_error_response(error.status, error.detail, error.errors, error.headers))
    handle(Http404)(lambda _, error: build_error_response(404, str(error)))
    handle(PermissionDenied)(lambda _, error: build_error_response(403, str(error)))
    handle(ActionRefusedError)(lambda _, error: build_error_response(409, str(error)))
    handle(ConfirmationRequiredError)(lambda _, error: build_error_response(409, describe_required_confirmation(error)))
    for conflict in (ContentUnavailableError, JobError, ScanUnavailableError):
        handle(conflict)(lambda _, error: build_error_response(409, str(error)))
    handle(InvalidReplayError)(_handle_invalid_replay)
    handle(InvalidBrokerError)(lambda _, error: build_error_response(422, errors=error.errors))
    handle(ValidationError)(_handle_validation_error)
    # Ninja raises this for missing authentication and for invalid JSON.
    handle(HttpError)(
        lambda _, error: build_error_response(
            error.status_code, "The request body is not valid JSON." if error.status_code == 400 else ""
        )
    )
    handle(Exception)(_reraise_error)


def _handle_invalid_replay(_request: HttpRequest, error: InvalidReplayError) -> HttpResponse:
    if not error.field:
        return build_error_response(422, str(error))
    field = "to_broker_id" if error.field == "to_broker" else error.field
    return build_error_response(422, errors={field: str(error)})


def _handle_validation_error(_request: HttpRequest, error: ValidationError) -> HttpResponse:
    errors: dict[str, str] = {}
    for fault in error.errors:
        place, *path = fault["loc"]
        name = _get_invalid_field_name(str(place), [str(part) for part in path])
        errors.setdefault(name, describe_pydantic_error(fault))
    return build_error_response(422, errors=errors)


def _get_invalid_field_name(place: str, path: list[str]) -> str:
    """Return the field name to show to the client, given the location of a validation error."""
    if place == "body":
        return ".".join(path[1:]) or "body"
    # The path of a repeated parameter ends with an index.
    return next((part for part in path if part != place), place)


def _reraise_error(_request: HttpRequest, error: Exception) -> HttpResponse:
    raise error

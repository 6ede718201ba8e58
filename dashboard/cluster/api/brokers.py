"""API endpoints that list, add, edit, test, pause and remove brokers."""

from http import HTTPStatus
from typing import Any

from django.db import IntegrityError
from django.http import HttpRequest, HttpResponse
from ninja import Query, Router, Status
from pydantic import Field

from brokers.core import clock
from brokers.registry.models import Broker
from brokers.registry.settings import BrokerInput
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.guards import get_broker_and_require_role, get_broker_or_404, require_role
from dashboard.accounts.rights import Role
from dashboard.cluster.actions import broker_form as form
from dashboard.cluster.actions import brokers as acting
from dashboard.cluster.api.broker_schemas import (
    BrokerChange,
    BrokerFull,
    BrokerItem,
    BrokerNew,
    Tested,
    serialize_broker_detail,
    serialize_broker_summary,
    serialize_connection_test,
)
from dashboard.common.confirmations.api import Confirmable, PreviewOut
from dashboard.common.confirmations.contract import ConfirmationRequiredError
from dashboard.common.metrics.facts import list_broker_states
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.schemas import Page, PageQuery, build_page
from dashboard.core.config.base_path import API_ROOT
from dashboard.messages.api.message_schemas import Previewed

router = Router(tags=["brokers"])


@router.get("/brokers", operation_id="list_brokers", response=Page[BrokerItem], summary="List brokers")
def list_brokers(request: HttpRequest, query: Query[PageQuery]) -> dict[str, Any]:
    """List the brokers that you can see, with their state and metrics, sorted by name.

    If you can see only some of a broker's vhosts, its metrics cover only those vhosts, and `whole` is false.
    """
    brokers = list_broker_states(get_api_rights(request), clock.now_ms())
    items = [serialize_broker_summary(facts) for facts in brokers[query.page_slice]]
    return build_page(request, query, items, len(brokers))


@router.post("/brokers", operation_id="add_broker", response={201: BrokerFull}, summary="Add a broker")
def add_broker(request: HttpRequest, response: HttpResponse, body: BrokerNew) -> Status[BrokerFull]:
    """Add a broker. Polling starts within a second. Requires the administrator role on all brokers.

    Secrets (`password`, `token`, `client_key_pem`) are encrypted and never returned.
    """
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    entered = form.merge_settings(form.BLANK, body.model_dump(exclude_unset=True))
    _raise_validation_errors(form.validate_settings(entered), entered)
    try:
        broker = acting.add_broker(get_api_actor(request), entered)
    except IntegrityError as error:
        raise _build_duplicate_name_error(entered.broker.name) from error
    response.headers["Location"] = f"{API_ROOT}/brokers/{broker.pk}"
    return Status(HTTPStatus.CREATED, _build_broker_detail(request, broker))


@router.get("/brokers/{id:broker_id}", operation_id="get_broker", response=BrokerFull, summary="Get a broker")
def get_broker(request: HttpRequest, broker_id: int) -> BrokerFull:
    """Return a broker with its nodes and vhosts. Administrators also get its settings, without secrets."""
    return _build_broker_detail(request, get_broker_or_404(get_api_rights(request), broker_id))


@router.patch("/brokers/{id:broker_id}", operation_id="edit_broker", response=BrokerFull, summary="Edit a broker")
def edit_broker(request: HttpRequest, broker_id: int, body: BrokerChange) -> BrokerFull:
    """Update a broker's settings. Omitted fields keep their values.

    Requires the administrator role on the broker, or on all brokers if you change a URL.

    To keep stored secrets from reaching a different server, you must send them again when you change the broker's URL,
    add a Prometheus URL on another host, or disable certificate verification.
    """
    broker = get_broker_and_require_role(get_api_rights(request), broker_id, Role.ADMINISTRATOR)
    entered, stored = _merge_and_validate_settings(broker, body)
    try:
        acting.edit_broker(get_api_actor(request), broker, entered, stored)
    except IntegrityError as error:
        raise _build_duplicate_name_error(entered.broker.name) from error
    except Broker.DoesNotExist as error:
        raise ProblemError(404, "The broker has been removed.") from error
    return _build_broker_detail(request, broker)


class RemovalQuery(Confirmable):
    """Parameters for removing a broker."""

    name: str = Field("", description="The broker's name. A dry run doesn't need it.")


@router.delete(
    "/brokers/{id:broker_id}",
    operation_id="remove_broker",
    response={204: None, 200: Previewed},
    summary="Remove a broker",
)
def remove_broker(request: HttpRequest, broker_id: int, query: Query[RemovalQuery]) -> Status[None] | Status[Previewed]:
    """Remove a broker from Warren. RabbitMQ itself is not changed.

    Requires the administrator role on all brokers. To guard against a wrong ID, you must also send the broker's name as
    `name`.

    The broker's history, credentials and grants are deleted. Its archived messages and access reviews are deleted too,
    but you must confirm this, or the response is 409:

    - For archived messages, send their number as `expected_messages`, or a dry run's token as `confirmation`.
    - For access reviews, send a dry run's token as `confirmation`.
    """
    person, user = get_api_rights(request), get_api_actor(request)
    broker = get_broker_or_404(person, broker_id)
    require_role(person, Role.ADMINISTRATOR)
    if query.dry_run:
        preview = PreviewOut.from_preview(user, acting.preview_removal(user, broker))
        return Status(HTTPStatus.OK, Previewed(preview=preview))
    if query.name.strip() != broker.name.strip():
        if query.name:
            detail = "The name does not match the broker's name."
        else:
            detail = f"Send the broker's name: ?name={broker.name}"
        raise ProblemError(422, f"{detail} Nothing was removed.", {"name": detail})
    try:
        acting.remove_broker(user, broker, query.to_consent())
    except ConfirmationRequiredError as error:
        count = error.preview.known_message_count
        hint = (
            f" The broker has archived messages: to delete them too, send expected_messages={count}." if count else ""
        )
        raise ProblemError(409, f"{error}{hint}") from error
    return Status(HTTPStatus.NO_CONTENT, None)


@router.post("/brokers/{id:broker_id}/pause", operation_id="pause_broker", response=BrokerFull, summary="Pause polling")
def pause_broker(request: HttpRequest, broker_id: int) -> BrokerFull:
    """Stop polling the broker until you resume it. Requires the administrator role on the broker."""
    broker = get_broker_and_require_role(get_api_rights(request), broker_id, Role.ADMINISTRATOR)
    acting.pause_broker(get_api_actor(request), broker)
    return _build_broker_detail(request, broker)


@router.post(
    "/brokers/{id:broker_id}/resume", operation_id="resume_broker", response=BrokerFull, summary="Resume polling"
)
def resume_broker(request: HttpRequest, broker_id: int) -> BrokerFull:
    """Resume polling a paused broker. Requires the administrator role on the broker."""
    broker = get_broker_and_require_role(get_api_rights(request), broker_id, Role.ADMINISTRATOR)
    acting.resume_broker(get_api_actor(request), broker)
    return _build_broker_detail(request, broker)


@router.post("/brokers/{id:broker_id}/test", response=Tested, operation_id="test_broker", summary="Test the connection")
def check_broker_connection(request: HttpRequest, broker_id: int, body: BrokerChange | None = None) -> Tested:
    """Test the connection with the stored settings, or with the settings that you send. Nothing is saved.

    Requires the administrator role on the broker. Testing a new URL requires that role on all brokers. The response is
    200 even if a step fails, so check `ok`.
    """
    broker = get_broker_and_require_role(get_api_rights(request), broker_id, Role.ADMINISTRATOR)
    entered, stored = _merge_and_validate_settings(broker, body or BrokerChange.model_validate({}))
    return serialize_connection_test(acting.check_connection(get_api_actor(request), broker, entered, stored))


def _build_broker_detail(request: HttpRequest, broker: Broker) -> BrokerFull:
    person = get_api_rights(request)
    facts = list_broker_states(person, clock.now_ms(), [broker.pk])
    if not facts:
        raise ProblemError(404, "The broker has been removed.")
    settings = Broker.objects.filter(pk=broker.pk).first() if person.has_role(Role.ADMINISTRATOR, broker.pk) else None
    return serialize_broker_detail(facts[0], settings)


def _merge_and_validate_settings(
    broker: Broker, body: BrokerChange
) -> tuple[form.SubmittedBrokerSettings, BrokerInput]:
    """Return the new and the old settings. Raises ProblemError if the new ones are invalid."""
    stored, _ = acting.load_settings(broker)
    entered = form.merge_settings(stored, body.model_dump(exclude_unset=True))
    _raise_validation_errors(form.validate_settings(entered, stored, broker.pk), entered)
    return entered, stored


def _raise_validation_errors(errors: dict[str, str], entered: form.SubmittedBrokerSettings) -> None:
    if errors:
        name = entered.broker.name
        if set(errors) == {"name"} and name and "already" in errors["name"]:
            raise _build_duplicate_name_error(name)
        raise ProblemError(422, errors=errors)


def _build_duplicate_name_error(name: str) -> ProblemError:
    detail = f"A broker named {name} already exists."
    return ProblemError(409, detail, {"name": detail})

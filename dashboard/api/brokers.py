"""`/brokers`: the brokers that Warren watches, and what can be done to them."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any

from django.db import IntegrityError
from django.http import HttpRequest, HttpResponse
from ninja import Query, Router, Status
from pydantic import Field

from brokers import leases
from brokers.registry.models import Broker
from brokers.registry.settings import BrokerInput
from dashboard.accounts.guards import broker_for, broker_or_404, require
from dashboard.accounts.rights import Role
from dashboard.acting import broker_form as form
from dashboard.acting import brokers as acting
from dashboard.api.auth import actor, rights
from dashboard.api.broker_shapes import BrokerChange, BrokerFull, BrokerItem, BrokerNew, Tested, full, item, steps
from dashboard.api.confirmation import Confirmable, PreviewOut
from dashboard.api.message_shapes import Previewed
from dashboard.api.problems import ProblemError
from dashboard.api.shapes import Page, PageQuery, paged, refuse_unknown
from dashboard.confirmations.contract import ConfirmationRequiredError
from dashboard.queries.figures.facts import facts_of

router = Router(tags=["brokers"])


@router.get("/brokers", response=Page[BrokerItem], summary="List brokers")
def list_brokers(request: HttpRequest, query: Query[PageQuery]) -> dict[str, Any]:
    """List the brokers that you can see by name, with their state and metrics.

    Users who are limited to vhosts get sums over those vhosts instead of broker totals (`whole` is false).
    """
    refuse_unknown(request, PageQuery)
    brokers = facts_of(rights(request), leases.now_ms())
    return paged(request, query, [item(facts) for facts in brokers[query.span]], len(brokers))


@router.post("/brokers", response={201: BrokerFull}, summary="Add a broker")
def add_broker(request: HttpRequest, response: HttpResponse, body: BrokerNew) -> Status[BrokerFull]:
    """Add a broker. Polling starts within a second. Requires the administrator role on all brokers.

    Secrets (`password`, `token`, `client_key_pem`) are encrypted and never returned.
    """
    refuse_unknown(request)
    require(rights(request), Role.ADMINISTRATOR)
    entered = form.enter(form.BLANK, body.model_dump(exclude_unset=True))
    _check(form.problems(entered), entered)
    try:
        broker = acting.add(actor(request), entered)
    except IntegrityError as error:
        raise _name_taken(entered.broker.name) from error
    response.headers["Location"] = f"/api/v1/brokers/{broker.pk}"
    return Status(HTTPStatus.CREATED, _full(request, broker))


@router.get("/brokers/{id:broker_id}", response=BrokerFull, summary="Get a broker")
def get_broker(request: HttpRequest, broker_id: int) -> BrokerFull:
    """Return a broker with its nodes and vhosts. Administrators also get its settings, without secrets."""
    refuse_unknown(request)
    return _full(request, broker_or_404(rights(request), broker_id))


@router.patch("/brokers/{id:broker_id}", response=BrokerFull, summary="Edit a broker")
def edit_broker(request: HttpRequest, broker_id: int, body: BrokerChange) -> BrokerFull:
    """Update the fields that you send. Requires the administrator role on the broker.

    Changing a URL requires the administrator role on all brokers. Warren never sends a stored secret to a new
    destination: send the secret again if you change the URL, add a Prometheus URL on another host or disable
    certificate verification.
    """
    refuse_unknown(request)
    broker = broker_for(rights(request), broker_id, Role.ADMINISTRATOR)
    entered, stored = _changed(broker, body)
    try:
        acting.edit(actor(request), broker, entered, stored)
    except IntegrityError as error:
        raise _name_taken(entered.broker.name) from error
    except Broker.DoesNotExist as error:
        raise ProblemError(404, "The broker has been removed.") from error
    return _full(request, broker)


class RemovalQuery(Confirmable):
    """Parameters for removing a broker."""

    name: str = Field("", description="The broker's name. A dry run doesn't need it.")


@router.delete("/brokers/{id:broker_id}", response={204: None, 200: Previewed}, summary="Remove a broker")
def remove_broker(request: HttpRequest, broker_id: int, query: Query[RemovalQuery]) -> Status[None] | Status[Previewed]:
    """Remove a broker from Warren with its history, credentials and grants. RabbitMQ itself is not changed.

    Requires the administrator role on all brokers. Send the broker's name as `name`, which guards against a wrong ID.
    Archived messages are deleted too: if the broker has any, the response is 409 unless `expected_messages` or
    `confirmation` covers them.
    """
    refuse_unknown(request, RemovalQuery)
    person, user = rights(request), actor(request)
    broker = broker_or_404(person, broker_id)
    require(person, Role.ADMINISTRATOR)
    if query.dry_run:
        return Status(HTTPStatus.OK, Previewed(preview=PreviewOut.of(user, acting.preview_removal(user, broker))))
    if query.name.strip() != broker.name.strip():
        sentence = (
            "The name does not match the broker's name."
            if query.name
            else f"Send the broker's name: ?name={broker.name}"
        )
        raise ProblemError(422, f"{sentence} Nothing was removed.", {"name": sentence})
    try:
        acting.remove(user, broker, query.consent(required=True))
    except ConfirmationRequiredError as error:
        count = error.preview.known_messages
        hint = (
            f" The broker has archived messages: to delete them too, send expected_messages={count}." if count else ""
        )
        raise ProblemError(409, f"{error}{hint}") from error
    return Status(HTTPStatus.NO_CONTENT, None)


@router.post("/brokers/{id:broker_id}/pause", response=BrokerFull, summary="Pause polling")
def pause_broker(request: HttpRequest, broker_id: int) -> BrokerFull:
    """Stop polling the broker until you resume it. Requires the administrator role on the broker."""
    refuse_unknown(request)
    broker = broker_for(rights(request), broker_id, Role.ADMINISTRATOR)
    acting.pause(actor(request), broker)
    return _full(request, broker)


@router.post("/brokers/{id:broker_id}/resume", response=BrokerFull, summary="Resume polling")
def resume_broker(request: HttpRequest, broker_id: int) -> BrokerFull:
    """Resume polling a paused broker. Requires the administrator role on the broker."""
    refuse_unknown(request)
    broker = broker_for(rights(request), broker_id, Role.ADMINISTRATOR)
    acting.resume(actor(request), broker)
    return _full(request, broker)


@router.post("/brokers/{id:broker_id}/test", response=Tested, operation_id="test_broker", summary="Test the connection")
def check_broker(request: HttpRequest, broker_id: int, body: BrokerChange | None = None) -> Tested:
    """Test the connection with the stored settings, or with the settings that you send. Nothing is saved.

    Requires the administrator role on the broker. Testing a new URL requires that role on all brokers. The response is
    200 even if a step fails, so check `ok`.
    """
    refuse_unknown(request)
    broker = broker_for(rights(request), broker_id, Role.ADMINISTRATOR)
    entered, stored = _changed(broker, body or BrokerChange.model_validate({}))
    return steps(acting.test(actor(request), broker, entered, stored))


def _full(request: HttpRequest, broker: Broker) -> BrokerFull:
    person = rights(request)
    facts = facts_of(person, leases.now_ms(), [broker.pk])
    if not facts:
        raise ProblemError(404, "The broker has been removed.")
    settings = Broker.objects.filter(pk=broker.pk).first() if person.may(Role.ADMINISTRATOR, broker.pk) else None
    return full(facts[0], settings)


def _changed(broker: Broker, body: BrokerChange) -> tuple[form.EnteredBroker, BrokerInput]:
    """Return the broker's settings with what was sent, checked, and those that are stored. Raises ProblemError."""
    stored, _ = acting.stored(broker)
    entered = form.enter(stored, body.model_dump(exclude_unset=True))
    _check(form.problems(entered, stored, broker.pk), entered)
    return entered, stored


def _check(errors: dict[str, str], entered: form.EnteredBroker) -> None:
    if errors:
        name = entered.broker.name
        if set(errors) == {"name"} and name and "already" in errors["name"]:
            raise _name_taken(name)
        raise ProblemError(422, errors=errors)


def _name_taken(name: str) -> ProblemError:
    sentence = f"A broker named {name} already exists."
    return ProblemError(409, sentence, {"name": sentence})

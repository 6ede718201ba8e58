"""/rabbitmq/BROKER/api/…: a call of the management API, passed on where the person may make it."""

from __future__ import annotations

import binascii
from base64 import b64decode
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any

import msgspec
from django.contrib.auth.decorators import login_not_required
from django.http import Http404, HttpRequest, HttpResponse
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.csrf import csrf_exempt

from brokers.rabbitmq.errors import BrokerError, NotFoundError, UnreachableError
from brokers.rabbitmq.http import Answer
from brokers.rabbitmq.management import UNNAMEABLE, Management, api_url
from brokers.registry.connections import acting_client, http_clients
from brokers.registry.models import Broker
from dashboard.accounts import tokens
from dashboard.accounts.audit import Actor, ActRefusedError, Via, by_request
from dashboard.accounts.guards import RefusedError
from dashboard.accounts.models import User
from dashboard.accounts.rights import rights_for
from dashboard.acting import gateway as acting
from dashboard.acting.failures import explain
from dashboard.api.raw_path import as_sent, decoded
from dashboard.gateway.answers import LIMITS, as_json, from_broker, refused
from dashboard.gateway.concurrent_calls import BusyError, waiting
from dashboard.gateway.messages import as_api_json
from dashboard.gateway.reader import SHARED, Reader
from dashboard.gateway.routes import Needs, Route, route_of

ROOT = "/rabbitmq/"
_RETURNS = frozenset({"ack_requeue_true", "reject_requeue_true"})
# More than RabbitMQ takes unless it is told otherwise (`management.http.max_body_size`).
LARGEST_BODY = 64 << 20


@csrf_exempt  # no session counts here, only a token that the client sends by itself
@login_not_required
def gateway(request: HttpRequest, call: str) -> HttpResponse:
    """Answer as the broker's management API does; refuse what isn't in `routes`.

    `call` has lost which slashes are part of a name, so the path is read as it was sent.
    """
    del call
    user = _user_of(request)
    if user is None:
        answer = refused(
            HTTPStatus.UNAUTHORIZED,
            "not_authorized",
            "Sign in with your Warren user name and an API token as password.",
        )
        answer.headers["WWW-Authenticate"] = 'Basic realm="Warren"'
        return answer
    try:
        broker, segments = _target(request, user)
        match = route_of("GET" if request.method == "HEAD" else request.method or "", segments)
        if match is None:
            return refused(
                HTTPStatus.FORBIDDEN, "not_authorized", "Warren passes no such call on. Make it at the broker itself."
            )
        route, names = match
        with waiting(broker.pk):
            if route.action:
                return _change(request, broker, route, names, segments)
            reader = Reader(broker, rights_for(request), "gzip" in request.headers.get("Accept-Encoding", ""))
            return reader.read(route, names, segments, request.GET.dict())
    except BusyError as error:
        answer = refused(HTTPStatus.SERVICE_UNAVAILABLE, "broker_unavailable", str(error))
        answer.headers["Retry-After"] = "5"
        return answer
    except (Http404, NotFoundError):
        return refused(HTTPStatus.NOT_FOUND, "Object Not Found", "Not Found")
    except RefusedError as error:
        return refused(HTTPStatus.FORBIDDEN, "not_authorized", str(error))
    except ActRefusedError as error:
        return refused(HTTPStatus.BAD_REQUEST, "bad_request", str(error))
    except BrokerError as error:
        status = HTTPStatus.GATEWAY_TIMEOUT if isinstance(error, UnreachableError) else HTTPStatus.BAD_GATEWAY
        return refused(status, "broker_unavailable", explain(rights_for(request), broker, error))


def _target(request: HttpRequest, user: User) -> tuple[Broker, list[str]]:
    """Return the broker and the segments after `/api/`, decoded. Raises Http404."""
    request.user = user
    request.__dict__.pop("_warren_rights", None)
    sent = (as_sent(request) or request.path_info).removeprefix(ROOT)
    name, _, rest = sent.partition("/api/")
    broker_name = decoded(name)
    rights = rights_for(request)
    broker = Broker.objects.filter(name=broker_name).first()
    if broker is None and broker_name.isascii() and broker_name.isdigit():
        broker = Broker.objects.filter(pk=int(broker_name[:18])).first()
    if broker is None or not rights.sees_broker(broker.pk):
        raise Http404
    segments = [decoded(part) for part in rest.rstrip("/").split("/")]
    if segments[0] == "exchanges" and segments[2:3] == [""]:
        segments[2] = "amq.default"
    if any(not part or part in UNNAMEABLE for part in segments):
        raise Http404
    return broker, segments


def _change(
    request: HttpRequest, broker: Broker, route: Route, names: Mapping[str, str], segments: list[str]
) -> HttpResponse:
    actor: Actor = by_request(request, Via.API, rights_for(request))
    client = acting_client(broker)
    vhost = names.get("vhost", "")
    if route.needs is Needs.CLOSE and "name" in names:
        watching = http_clients(broker)
        vhost = Management(watching.endpoint, client=watching.management).connection(names["name"]).vhost or ""
    if vhost and not actor.rights.sees_vhost(broker.pk, vhost):
        raise Http404
    body = request.read(LARGEST_BODY + 1)
    if len(body) > LARGEST_BODY:
        reason = f"Warren passes on bodies of up to {LARGEST_BODY >> 20} MiB. Import one vhost after the other."
        return refused(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, "bad_request", reason)
    fields = _fields(body)
    if route.action == "messages.get" and str(fields.get("ackmode")) in _RETURNS:
        looked = acting.look(actor, broker, vhost, names["name"], _number(fields.get("count")) or 1)
        return as_json(as_api_json(looked, str(fields.get("encoding", "auto")), _number(fields.get("truncate"))))
    headers = {"X-Reason": request.headers["X-Reason"]} if "X-Reason" in request.headers else None

    def call() -> Answer:
        return client.request(
            request.method or "",
            api_url(client.endpoint, segments, request.GET.dict()),
            body=body or None,
            accept="*/*",
            limits=LIMITS,
            headers=headers,
        )

    try:
        return from_broker(acting.change(actor, broker, route, vhost, names, fields, call))
    finally:
        SHARED.changed()


def _fields(body: bytes) -> dict[str, Any]:
    """Return the fields of a body. The broker says what is wrong with one that has none."""
    try:
        fields = msgspec.json.decode(body)
    except (ValueError, RecursionError):
        return {}
    return fields if isinstance(fields, dict) else {}


def _number(value: object) -> int | None:
    """Return a whole number, which rabbitmqadmin sends as text."""
    return int(str(value)[:9]) if str(value).isdecimal() else None


def _user_of(request: HttpRequest) -> User | None:
    """Return the user of a request's API token, None where there is none. A browser's session does not count.

    Tools for RabbitMQ send it by HTTP Basic, with the user's name.
    """
    scheme, _, credentials = request.headers.get("Authorization", "").partition(" ")
    if scheme.lower() == "bearer":
        return tokens.user_of(credentials.strip())
    if scheme.lower() != "basic":
        return None
    try:
        name, _, token = b64decode(credentials.strip(), validate=True).decode().partition(":")
    except (binascii.Error, UnicodeDecodeError):
        return None
    user = tokens.user_of(token)
    return user if user is not None and user.get_username() == name else None


urlpatterns: list[URLPattern] = [path("rabbitmq/<path:call>", gateway, name="gateway")]

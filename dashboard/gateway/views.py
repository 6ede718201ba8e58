"""/rabbitmq/BROKER/api/…: a call of the management API, passed on where the person may make it."""

from __future__ import annotations

import binascii
from base64 import b64decode
from http import HTTPStatus

from django.contrib.auth.decorators import login_not_required
from django.http import Http404, HttpRequest, HttpResponse
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.csrf import csrf_exempt

from brokers.rabbitmq.capabilities import release_of
from brokers.rabbitmq.errors import BrokerError, NotFoundError, UnreachableError
from brokers.rabbitmq.management import UNNAMEABLE
from brokers.rabbitmq.operations.calls import OutcomeUnknownError
from brokers.registry.models import Broker
from dashboard.accounts import tokens
from dashboard.accounts.audit import ActRefusedError, Via, by_request
from dashboard.accounts.guards import RefusedError
from dashboard.accounts.models import User
from dashboard.accounts.rights import Power, rights_for
from dashboard.acting.failures import explain
from dashboard.api.raw_path import as_sent, decoded
from dashboard.gateway.answers import from_broker, not_found, refused
from dashboard.gateway.broker_reads import BrokerReads, BrokerResponseError
from dashboard.gateway.concurrent_calls import BusyError, waiting
from dashboard.gateway.direct_connections import restore_node
from dashboard.gateway.reader import Reader
from dashboard.gateway.routes import PUBLISHING_ALIVENESS_TEST, route_of
from dashboard.gateway.vhost_filter import BadPageError
from dashboard.gateway.writer import Writer

ROOT = "/rabbitmq/"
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
            "Sign in with your Warren username, and use an API token as the password.",
        )
        answer.headers["WWW-Authenticate"] = 'Basic realm="Warren"'
        return answer
    try:
        broker, segments = _target(request, user)
        with waiting(broker.pk):
            return _respond(request, broker, segments)
    except BrokerResponseError as error:
        return from_broker(error.answer)
    except BusyError as error:
        answer = refused(HTTPStatus.SERVICE_UNAVAILABLE, "broker_unavailable", str(error))
        answer.headers["Retry-After"] = "5"
        return answer
    except (Http404, NotFoundError):
        return not_found()
    except RefusedError as error:
        return refused(HTTPStatus.FORBIDDEN, "not_authorized", str(error))
    except (ActRefusedError, BadPageError) as error:
        return refused(HTTPStatus.BAD_REQUEST, "bad_request", str(error))
    except BrokerError as error:
        no_response = isinstance(error, UnreachableError | OutcomeUnknownError)
        status = HTTPStatus.GATEWAY_TIMEOUT if no_response else HTTPStatus.BAD_GATEWAY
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
    elif segments[0] == "bindings" and segments[2:4] == ["e", ""]:
        segments[3] = "amq.default"
    if any(not part or part in UNNAMEABLE for part in segments):
        raise Http404
    return broker, segments


def _respond(request: HttpRequest, broker: Broker, segments: list[str]) -> HttpResponse:
    rights = rights_for(request)
    reads = BrokerReads(broker, packed="gzip" in request.headers.get("Accept-Encoding", ""))
    if segments[0] in {"connections", "channels"}:
        segments = [restore_node(segment, lambda: _node_names(reads)) for segment in segments]
    match = route_of("GET" if request.method == "HEAD" else request.method or "", segments)
    if match is None:
        reason = "Warren does not forward this request. Send it to the broker directly."
        return refused(HTTPStatus.FORBIDDEN, "not_authorized", reason)
    route, names = match
    is_aliveness_test = route.call == PUBLISHING_ALIVENESS_TEST.call
    if is_aliveness_test and rights.can(Power.REPLAY, broker.pk, names["vhost"]) and _release(reads) < (4, 1):
        route = PUBLISHING_ALIVENESS_TEST
    if not route.action:
        return Reader(reads, rights).read(route, names, segments, request.GET.dict())
    body = request.read(LARGEST_BODY + 1)
    if len(body) > LARGEST_BODY:
        reason = f"The request body exceeds the limit of {LARGEST_BODY >> 20} MiB. Import one vhost at a time."
        return refused(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, "bad_request", reason)
    return Writer(request, by_request(request, Via.API, rights), broker).write(route, names, segments, body)


def _node_names(reads: BrokerReads) -> list[str]:
    return [node["name"] for node in reads.get_json(["nodes"], {"columns": "name"})]


def _release(reads: BrokerReads) -> tuple[int, ...]:
    return release_of(str(reads.get_json(["overview"], {"columns": "rabbitmq_version"}).get("rabbitmq_version", "")))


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

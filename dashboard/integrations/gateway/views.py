"""The gateway view, which authenticates management API requests and forwards the permitted ones."""

from base64 import b64decode
from http import HTTPStatus

from django.contrib.auth.decorators import login_not_required
from django.http import Http404, HttpRequest, HttpResponse
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.csrf import csrf_exempt

from brokers.rabbitmq.errors import BrokerError, NotFoundError, UnreachableError
from brokers.rabbitmq.management.urls import UNNAMEABLE
from brokers.rabbitmq.operations.calls import OutcomeUnknownError
from brokers.rabbitmq.versions import parse_major_minor_version
from brokers.registry.models import Broker
from dashboard.accounts import tokens
from dashboard.accounts.audit import ActionRefusedError, ActionSource, get_request_actor
from dashboard.accounts.guards import RefusedError
from dashboard.accounts.models import User
from dashboard.accounts.rights import Permission, get_request_rights
from dashboard.common.failures import explain_broker_error
from dashboard.core.api.raw_path import decode_path_segment, get_raw_path
from dashboard.core.config.base_path import BASE_PATH
from dashboard.integrations.gateway.broker_reads import BrokerResponseError, ManagementApiReader
from dashboard.integrations.gateway.concurrent_calls import BusyError, limit_concurrency
from dashboard.integrations.gateway.direct_connections import replace_alias_with_node_name
from dashboard.integrations.gateway.reader import ReadHandler
from dashboard.integrations.gateway.responses import (
    build_error_response,
    build_not_found_response,
    convert_to_django_response,
)
from dashboard.integrations.gateway.routes import PUBLISHING_ALIVENESS_TEST, find_route
from dashboard.integrations.gateway.vhost_filter import BadPageError
from dashboard.integrations.gateway.writer import WriteHandler

ROOT = f"{BASE_PATH}/rabbitmq/"
# Larger than RabbitMQ's default limit (`management.http.max_body_size`).
LARGEST_BODY = 64 << 20


@csrf_exempt  # no session counts here, only a token that the client sends by itself
@login_not_required
def gateway_view(request: HttpRequest, call: str) -> HttpResponse:
    """Proxy a management API request, or reject it if the gateway doesn't allow its route.

    The `call` argument from the URL pattern is ignored, and the raw path is parsed instead. Django has already
    percent-decoded `call`, so a slash inside a name would look like a path separator.
    """
    del call
    user = _authenticate_request(request)
    if user is None:
        answer = build_error_response(
            HTTPStatus.UNAUTHORIZED,
            "not_authorized",
            "Sign in with your Warren username, and use an API token as the password.",
        )
        answer.headers["WWW-Authenticate"] = 'Basic realm="Warren"'
        return answer
    try:
        broker, segments = _parse_gateway_path(request, user)
        with limit_concurrency(broker.pk):
            return _dispatch_request(request, user, broker, segments)
    except BrokerResponseError as error:
        return convert_to_django_response(error.answer)
    except BusyError as error:
        answer = build_error_response(HTTPStatus.SERVICE_UNAVAILABLE, "broker_unavailable", str(error))
        answer.headers["Retry-After"] = "5"
        return answer
    except Http404, NotFoundError:
        return build_not_found_response()
    except RefusedError as error:
        return build_error_response(HTTPStatus.FORBIDDEN, "not_authorized", str(error))
    except (ActionRefusedError, BadPageError) as error:
        return build_error_response(HTTPStatus.BAD_REQUEST, "bad_request", str(error))
    except BrokerError as error:
        no_response = isinstance(error, UnreachableError | OutcomeUnknownError)
        status = HTTPStatus.GATEWAY_TIMEOUT if no_response else HTTPStatus.BAD_GATEWAY
        return build_error_response(
            status, "broker_unavailable", explain_broker_error(get_request_rights(request), broker, error)
        )


def _parse_gateway_path(request: HttpRequest, user: User) -> tuple[Broker, list[str]]:
    """Parse a gateway URL into the broker and the percent-decoded path segments that follow `/api/`.

    Raises Http404 if the path is invalid or the user can't access the broker.
    """
    request.user = user
    request.__dict__.pop("_warren_rights", None)
    sent = (get_raw_path(request) or request.path_info).removeprefix(ROOT)
    name, _, rest = sent.partition("/api/")
    broker_name = decode_path_segment(name)
    rights = get_request_rights(request)
    broker = Broker.objects.filter(name=broker_name).first()
    if broker is None and broker_name.isascii() and broker_name.isdigit():
        broker = Broker.objects.filter(pk=int(broker_name[:18])).first()
    if broker is None or not rights.can_see_broker(broker.pk):
        raise Http404
    segments = [decode_path_segment(part) for part in rest.rstrip("/").split("/")]
    if segments[0] == "exchanges" and segments[2:3] == [""]:
        segments[2] = "amq.default"
    elif segments[0] == "bindings" and segments[2:4] == ["e", ""]:
        segments[3] = "amq.default"
    if any(not part or part in UNNAMEABLE for part in segments):
        raise Http404
    return broker, segments


def _dispatch_request(request: HttpRequest, user: User, broker: Broker, segments: list[str]) -> HttpResponse:
    rights = get_request_rights(request)
    reads = ManagementApiReader(broker, packed="gzip" in request.headers.get("Accept-Encoding", ""))
    if segments[0] in {"connections", "channels"}:
        segments = [replace_alias_with_node_name(segment, lambda: _fetch_node_names(reads)) for segment in segments]
    match = find_route("GET" if request.method == "HEAD" else request.method or "", segments)
    if match is None:
        reason = "Warren does not forward this request. Send it to the broker directly."
        return build_error_response(HTTPStatus.FORBIDDEN, "not_authorized", reason)
    route, names = match
    is_aliveness_test = route.call == PUBLISHING_ALIVENESS_TEST.call
    if (
        is_aliveness_test
        and rights.has_permission(Permission.REPLAY, broker.pk, names["vhost"])
        and _fetch_broker_version(reads) < (4, 1)
    ):
        route = PUBLISHING_ALIVENESS_TEST
    if not route.action:
        return ReadHandler(reads, rights).read(route, names, segments, request.GET.dict())
    body = request.read(LARGEST_BODY + 1)
    if len(body) > LARGEST_BODY:
        reason = f"The request body exceeds the limit of {LARGEST_BODY >> 20} MiB. Import one vhost at a time."
        return build_error_response(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, "bad_request", reason)
    actor = get_request_actor(request, ActionSource.API, rights)
    allows_message_loss = user.token is not None and user.token.allow_message_loss
    return WriteHandler(request, actor, broker, allows_message_loss).write(route, names, segments, body)


def _fetch_node_names(reads: ManagementApiReader) -> list[str]:
    return [node["name"] for node in reads.get_json(["nodes"], {"columns": "name"})]


def _fetch_broker_version(reads: ManagementApiReader) -> tuple[int, ...]:
    return parse_major_minor_version(
        str(reads.get_json(["overview"], {"columns": "rabbitmq_version"}).get("rabbitmq_version", ""))
    )


def _authenticate_request(request: HttpRequest) -> User | None:
    """Return the user who owns the request's API token, or None if there is no valid token.

    The token can be sent as a bearer token. For RabbitMQ tools, HTTP Basic authentication also works, with the owner's
    username and the token as the password. Session cookies are ignored.
    """
    scheme, _, credentials = request.headers.get("Authorization", "").partition(" ")
    if scheme.lower() == "bearer":
        return tokens.authenticate_token(credentials.strip())
    if scheme.lower() != "basic":
        return None
    try:
        name, _, token = b64decode(credentials.strip(), validate=True).decode().partition(":")
    except ValueError:
        return None
    user = tokens.authenticate_token(token)
    return user if user is not None and user.get_username() == name else None


urlpatterns: list[URLPattern] = [path("rabbitmq/<path:call>", gateway_view, name="gateway")]

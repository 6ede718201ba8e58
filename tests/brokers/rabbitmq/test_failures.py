"""Tests that every HTTP failure raises a typed error with a message and a remedy, on real sockets."""

import base64
import pickle
import socket
import threading
import tracemalloc
from collections.abc import Callable, Iterator

import pytest

from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import (
    BrokerError,
    ErrorKind,
    ForbiddenError,
    NotFoundError,
    ResponseError,
    ServerSideError,
    UnauthorizedError,
    UnreachableError,
)
from brokers.rabbitmq.http import deadline_sockets
from brokers.rabbitmq.http.client import Client
from brokers.rabbitmq.http.session import Limits
from brokers.rabbitmq.management.client import Management
from tests.support.cases import all_cases
from tests.support.simulated import misbehaving as server
from tests.support.simulated.misbehaving import Behaviour, misbehaving_server, route_by_path
from tests.support.waiting import scale_timeout

PASSWORD = "kept-to-itself-77"
PATIENT = Limits(connect=10, read=10, total=20, max_bytes=1 << 20)
IMPATIENT = Limits(connect=0.5, read=0.5, total=0.8, max_bytes=1 << 20)
MANY = 200 * 1024 * 1024


def capture_error(behaviour: Behaviour, limits: Limits = PATIENT) -> tuple[BrokerError, server.MisbehavingServer]:
    """Call `whoami` on a misbehaving server, and return the error and the server."""
    with misbehaving_server(behaviour) as served:
        endpoint = Endpoint(served.url, username="watch", password=PASSWORD)
        with Management(endpoint, limits) as management, pytest.raises(BrokerError) as raised:
            management.whoami()
    error = raised.value
    assert PASSWORD not in f"{error!r}{error}{error.detail}{error.remedy}{error.__dict__}"
    assert f"127.0.0.1:{served.port}" in error.detail
    assert error.remedy.strip()
    return error, served


HTML = server.respond_with("<html><head><title>Sign in to the router</title></head></html>", content_type="text/html")


@pytest.mark.slow
@all_cases(
    ("behaviour", "kind", "words"),
    [
        (HTML, ErrorKind.NOT_RABBITMQ, "an HTML page titled “Sign in to the router”"),
        (
            server.respond_with("pong", content_type="text/plain"),
            ErrorKind.NOT_RABBITMQ,
            "unexpected content (text/plain)",
        ),
        (server.respond_with(""), ErrorKind.NOT_RABBITMQ, "with an empty body"),
        (server.respond_with([1, 2]), ErrorKind.NOT_RABBITMQ, "not a RabbitMQ management API"),
        (server.respond_with('{"name": "wat'), ErrorKind.TRUNCATED, "was cut off"),
        (server.respond_with('{"name": }'), ErrorKind.TRUNCATED, "invalid JSON"),
        (server.respond_truncated(b'{"name":', 900), ErrorKind.TRUNCATED, "was cut off"),
        (
            server.respond_raw(server.build_response_head(Transfer_Encoding="chunked") + b'5\r\n{"nam'),
            ErrorKind.TRUNCATED,
            "was cut off",
        ),
        (server.respond_with(b"junk" * 9, Content_Encoding="gzip"), ErrorKind.TRUNCATED, "corrupt"),
        (
            server.respond_with(b"\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\x03", Content_Encoding="gzip"),
            ErrorKind.TRUNCATED,
            "is truncated",
        ),
        (server.respond_raw(b"AMQP\x00\x00\x09\x01"), ErrorKind.NOT_RABBITMQ, "is an AMQP port"),
        (server.respond_raw(b"220 mail ready\r\n"), ErrorKind.NOT_RABBITMQ, "not HTTP"),
        (server.respond_raw(b""), ErrorKind.RESET, "closed the connection without responding"),
        (server.reset_connection, ErrorKind.RESET, "closed the connection without responding"),
        (server.never_respond, ErrorKind.TOO_SLOW, "did not finish responding within "),
        (server.drip_body, ErrorKind.TOO_SLOW, "did not finish responding within "),
        (server.drip_headers, ErrorKind.TOO_SLOW, "did not finish responding within "),
        (server.flood_with_length(MANY), ErrorKind.TOO_LARGE, "announced 209,715,200 bytes"),
        (server.flood_without_length(MANY), ErrorKind.TOO_LARGE, "sent too much data. The limit is 1,048,576 bytes"),
        (server.gzip_bomb(64 << 20), ErrorKind.TOO_LARGE, "sent too much data. The limit is 1,048,576 bytes"),
        (server.respond_with(b'{"reason": "\xff gone"}', 500), ErrorKind.SERVER_ERROR, "HTTP 500: \ufffd gone"),
        (server.respond_with("[" * 90_000, 500), ErrorKind.SERVER_ERROR, "HTTP 500."),
        (server.respond_with("busy", 500), ErrorKind.SERVER_ERROR, "HTTP 500"),
        (server.respond_with("<html>Bad Gateway</html>", 502), ErrorKind.SERVER_ERROR, "HTTP 502"),
        (server.respond_with("no", 404), ErrorKind.PLUGIN_OFF, "there is no management API at"),
        (server.respond_with("no", 418), ErrorKind.REFUSED_REQUEST, "HTTP 418"),
    ],
)
def test_bad_response_raises_a_descriptive_error(behaviour: Behaviour, kind: ErrorKind, words: str) -> None:
    error, _ = capture_error(behaviour, IMPATIENT if kind is ErrorKind.TOO_SLOW else PATIENT)
    assert (error.kind, words in error.detail) == (kind, True), error


AWAY = {"status": 302, "Location": "http://elsewhere.example/"}


@all_cases(
    "behaviour",
    [
        server.flood_with_length(MANY),
        server.flood_without_length(MANY),
        server.gzip_bomb(192 << 20),
        # The limit also applies to the body of a redirect.
        server.flood_without_length(MANY, **AWAY),
        server.gzip_bomb(192 << 20, **AWAY),
    ],
)
def test_huge_body_is_not_read_past_the_limit(behaviour: Behaviour) -> None:
    tracemalloc.start()
    error, served = capture_error(behaviour)
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert error.kind is ErrorKind.TOO_LARGE
    # The server can send up to the limit plus the socket buffers.
    assert served.sent < 24 << 20
    assert peak < 48 << 20


@all_cases("location", ["http://[", "http://127.0.0.1:99999/", "http://a b/", "//"])
def test_invalid_redirect_location_raises_redirect_error(location: str) -> None:
    error, _ = capture_error(server.respond_with("", 302, Location=location))
    assert error.kind is ErrorKind.REDIRECTED


@all_cases("length", ["\u00b2", "9" * 5000])
def test_invalid_content_length_is_handled(length: str) -> None:
    head = f"HTTP/1.1 200 OK\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n".encode("latin-1")
    if length.isascii():
        assert capture_error(server.respond_raw(head + b"{}"))[0].kind is ErrorKind.TOO_LARGE
        return
    with (
        misbehaving_server(server.respond_raw(head + b"{}")) as served,
        Management(Endpoint(served.url), PATIENT) as management,
    ):
        assert management.whoami().name == ""


def test_cookies_are_not_stored() -> None:
    sets = server.respond_with({"name": "watch"}, Set_Cookie="session=1; Path=/")
    with misbehaving_server(sets) as served, Management(Endpoint(served.url), PATIENT) as management:
        for _ in range(2):
            management.whoami()
    assert "cookie" not in served.requests[1].head.lower()


def test_slow_response_is_abandoned_early() -> None:
    _, served = capture_error(server.drip_body, IMPATIENT)
    assert len(served.requests) == 1
    assert served.sent < 300


def test_body_at_the_limit_is_accepted() -> None:
    exactly = b'{"name": "watch"}'.ljust(1 << 20)
    # As transferred, the headers count too.
    for behaviour in (server.respond_with(exactly[:-200]), server.respond_with_gzip(exactly)):
        with misbehaving_server(behaviour) as served, Management(Endpoint(served.url), PATIENT) as management:
            assert management.whoami().name == "watch"


def refusal(reason: str, status: int, error: str = "not_authorised") -> BrokerError:
    return capture_error(server.respond_with({"error": error, "reason": reason}, status))[0]


def test_distinguishes_wrong_credentials_from_missing_tags() -> None:
    for reason in ("Login failed", "Not_Authorized"):
        wrong = refusal(reason, 401, "not_authorized")
        assert isinstance(wrong, UnauthorizedError)
        assert "does not accept the credentials of watch." in wrong.detail
    for reason, tag in [
        ("Not management user", "monitoring"),
        ("Not monitor user", "monitoring"),
        ("Not administrator user", "administrator"),
        ("Not policymaker user", "policymaker"),
    ]:
        lacks = refusal(reason, 401)
        assert isinstance(lacks, ForbiddenError)
        assert lacks.missing_tag == tag
        assert f"rabbitmqctl set_user_tags watch {tag}" in lacks.remedy
    forbidden = refusal("no", 403)
    assert isinstance(forbidden, ForbiddenError)
    assert "rabbitmqctl set_user_tags watch management" in forbidden.remedy
    local = refusal("User can only log in via localhost", 401, "not_authorized")
    assert "from localhost only" in local.detail


def test_escaped_error_messages_are_decoded() -> None:
    error = refusal('<<"vhost &lt;&lt;\\"a&amp;b\\"&gt;&gt;\n is gone">>', 500)
    assert isinstance(error, ServerSideError)
    assert "&lt;" not in error.detail
    assert "\n" not in error.detail
    assert "is gone" in error.detail


def test_refused_connection_is_reported() -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        endpoint = Endpoint(f"http://127.0.0.1:{taken.getsockname()[1]}")
        with Management(endpoint) as management, pytest.raises(UnreachableError) as raised:
            management.fetch_overview()
    assert raised.value.kind is ErrorKind.REFUSED
    assert "refused the connection" in raised.value.detail


@pytest.mark.parametrize(
    ("failed", "words"),
    [
        (socket.gaierror(socket.EAI_NONAME, "unknown"), "can't be resolved"),
        (socket.gaierror(socket.EAI_AGAIN, "later"), "The DNS lookup for rabbit.example failed"),
    ],
)
def test_reports_dns_failure(monkeypatch: pytest.MonkeyPatch, failed: socket.gaierror, words: str) -> None:
    def resolver(*_: object, **__: object) -> None:
        raise failed

    monkeypatch.setattr(socket, "getaddrinfo", resolver)
    with Management(Endpoint("http://rabbit.example:15672")) as management, pytest.raises(BrokerError) as raised:
        management.fetch_overview()
    assert raised.value.kind is ErrorKind.DNS
    assert words in raised.value.detail
    assert "getent hosts rabbit.example" in raised.value.remedy


def test_dns_lookup_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    released = threading.Event()
    asked = socket.getaddrinfo

    def resolver(host: str, *arguments: object, **options: object) -> object:
        if options.get("flags"):
            return asked(host, *arguments, **options)
        released.wait(scale_timeout(30))
        return []

    monkeypatch.setattr(socket, "getaddrinfo", resolver)
    with pytest.raises(socket.gaierror):
        deadline_sockets.resolve_host("rabbit.example", 1, 0.1)
    assert not released.is_set()
    released.set()


@pytest.fixture
def silent_port() -> Iterator[int]:
    """A port with a full listen backlog, so that connecting times out."""
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen(0)
        waiting = []
        for _ in range(3):
            one = socket.socket()
            one.setblocking(False)
            one.connect_ex(listener.getsockname())
            waiting.append(one)
        yield listener.getsockname()[1]
        for one in waiting:
            one.close()


def test_reports_connect_timeout(silent_port: int) -> None:
    management = Management(Endpoint(f"http://127.0.0.1:{silent_port}"), IMPATIENT)
    with management, pytest.raises(UnreachableError) as raised:
        management.fetch_overview()
    assert raised.value.kind is ErrorKind.CONNECT_TIMEOUT


def test_cross_origin_redirect_is_not_followed() -> None:
    with misbehaving_server(server.respond_with({"name": "stolen"})) as elsewhere:
        for location in (elsewhere.url + "/api/whoami", elsewhere.url.replace("127.0.0.1", "localhost"), "//evil/"):
            error, _ = capture_error(server.respond_with("", 302, Location=location))
            assert error.kind is ErrorKind.REDIRECTED
            assert "does not send credentials" in error.detail
        assert elsewhere.requests == []


def test_same_origin_redirect_is_followed() -> None:
    moved = route_by_path(
        {
            "/api/whoami": server.respond_with("", 301, Location="/rabbit/api/whoami"),
            "/rabbit/api/whoami": server.respond_with({"name": "watch"}),
        }
    )
    with misbehaving_server(moved) as served, Management(Endpoint(served.url), PATIENT) as management:
        assert management.whoami().name == "watch"
    error, served = capture_error(server.respond_with("", 302, Location="/api/whoami"))
    assert error.kind is ErrorKind.REDIRECTED
    assert "too many times" in error.detail
    assert len(served.requests) == 4


def test_requests_use_the_proxy_path_prefix() -> None:
    behind = route_by_path({"/rabbit/one/api/whoami": server.respond_with({"name": "watch"})})
    with misbehaving_server(behind) as served:
        for prefix in ("/rabbit/one", "/rabbit/one/", "/rabbit/one/api", "/rabbit/one/#/queues"):
            with Management(Endpoint(served.url + prefix), PATIENT) as management:
                assert management.whoami().name == "watch"
    error, _ = capture_error(behind)
    assert error.kind is ErrorKind.PLUGIN_OFF
    assert "path prefix" in error.remedy


def test_only_reused_connections_are_retried_after_a_reset() -> None:
    body = b'{"name": "watch"}'
    alive = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)
    # The first answer promises to keep the connection, which is then closed: the next call finds it dead.
    with (
        misbehaving_server(server.respond_raw(alive)) as served,
        Management(Endpoint(served.url), PATIENT) as management,
    ):
        management.whoami()
        management.whoami()
    assert len(served.requests) == 2
    _, served = capture_error(server.reset_connection)
    assert len(served.requests) == 1


def test_connection_is_reused_after_every_kind_of_body() -> None:
    responses = (
        b"HTTP/1.1 204 No Content\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n[]",
        b"HTTP/1.1 404 Not Found\r\nContent-Length: 2\r\n\r\nno",
    )

    def keep_alive(talk: server.ServerConnection, _: server.Request) -> None:
        for response in responses:
            talk.send(response)
            talk.sock.recv(4096)

    with misbehaving_server(keep_alive) as served, Client(Endpoint(served.url)) as client:
        assert [client.get(served.url).body for _ in responses] == [b"", b"", b"{}", b"[]", b"no"]
    assert len(served.requests) == 1


def test_object_names_are_percent_encoded_in_paths() -> None:
    with (
        misbehaving_server(server.respond_with({"name": "q"})) as served,
        Management(Endpoint(served.url)) as management,
    ):
        for name in ("a/b", "%2F", "..a", "<script>?#", "é😀", " "):
            management.fetch_queue(name, name)
    assert [path.count("/") for path in served.paths] == [4] * 6
    assert served.paths[0] == "/api/queues/a%2Fb/a%2Fb"
    assert served.paths[1] == "/api/queues/%252F/%252F"


@all_cases("name", [".", ".."])
def test_dot_segments_never_appear_in_request_paths(name: str) -> None:
    with (
        misbehaving_server(server.respond_with({"name": "q"})) as served,
        Management(Endpoint(served.url)) as management,
    ):
        for call in (lambda: management.fetch_queue("/", name), lambda: management.list_bindings(name)):
            with pytest.raises(ResponseError, match="as a path"):
                call()
        assert served.requests == []


def test_anonymous_client_sends_no_credentials() -> None:
    endpoint = Endpoint("http://127.0.0.1:1", username="watch", password=PASSWORD)
    with misbehaving_server(server.respond_with("x 1\n")) as served:
        with Client(endpoint, signed_in=False) as client:
            client.get(served.url + "/metrics")
        with Client(endpoint) as client:
            client.get(served.url + "/metrics")
    assert "authorization" not in served.requests[0].head.lower()
    assert "authorization: basic" in served.requests[1].head.lower()


def test_token_is_sent_as_bearer_authorization() -> None:
    answering = misbehaving_server(server.respond_with({"name": "watch"}))
    with answering as served, Management(Endpoint(served.url, token="a-token")) as management:
        management.whoami()
    assert "Authorization: Bearer a-token" in served.requests[0].head


@all_cases(
    "error",
    [
        ForbiddenError("no", "yes", missing_tag="monitoring", status=403),
        NotFoundError(ErrorKind.NOT_FOUND, "gone", "look", status=404),
        ResponseError(ErrorKind.TRUNCATED, "cut", "look"),
    ],
)
def test_errors_can_be_pickled(error: BrokerError) -> None:
    again = pickle.loads(pickle.dumps(error))
    assert (type(again), again.__dict__, str(again)) == (type(error), error.__dict__, str(error))


@all_cases(
    "echo",
    [
        lambda head: server.respond_with({"error": "bad", "reason": f"unexpected header: {head}"}, 500),
        lambda head: server.respond_with({"error": head, "reason": None}, 400),
        lambda head: server.respond_with(f"<title>{head}</title>", content_type="text/html"),
        lambda head: server.respond_with("x", content_type=f"text/{head}"),
        lambda head: server.respond_with(f"<title>{head}</title>", 404, content_type="text/html"),
    ],
)
@all_cases("fields", [{"username": "watch", "password": PASSWORD}, {"token": "eyJ-a-long-token"}])
def test_errors_omit_credentials_echoed_by_the_server(echo: Callable[[str], Behaviour], fields: dict[str, str]) -> None:
    def behave(talk: server.ServerConnection, request: server.Request) -> None:
        sent = next(line for line in request.head.splitlines() if line.startswith("Authorization"))
        echo(f"{sent} {PASSWORD}".replace("\r\n", " "))(talk, request)

    with misbehaving_server(behave) as served:
        endpoint = Endpoint(served.url, **fields)
        with Management(endpoint, PATIENT) as management, pytest.raises(BrokerError) as raised:
            management.whoami()
    told = f"{raised.value!r}{raised.value.__dict__}{raised.value.remedy}"
    pair = base64.b64encode(f"watch:{PASSWORD}".encode()).decode()
    assert pair not in told
    assert "eyJ-a-long-token" not in told
    assert "password" not in fields or PASSWORD not in told


def test_repr_of_endpoint_and_client_hides_secrets() -> None:
    endpoint = Endpoint("http://h:1", username="u", password="s3cret-p", token="s3cret-t", client_key_pem="s3cret-k")
    for made in (endpoint, Client(Endpoint("http://h:1", password="s3cret-p")), Management(endpoint)):
        assert "s3cret" not in f"{made!r}{made}"


@all_cases("status", [500, 502, 503])
def test_transient_server_error_is_retried_once(status: int) -> None:
    answers = iter(
        [server.respond_with({"error": "internal_server_error"}, status), server.respond_with({"name": "watch"})]
    )

    def first_fails(talk: server.ServerConnection, request: server.Request) -> None:
        next(answers)(talk, request)

    with misbehaving_server(first_fails) as served:
        assert Management(Endpoint(served.url)).whoami().name == "watch"


def test_failed_health_check_is_not_retried() -> None:
    with misbehaving_server(server.respond_with({"status": "failed", "reason": "alarm"}, 503)) as served:
        assert Management(Endpoint(served.url)).get(["health", "checks", "alarms"]).status == 503
        assert len(served.paths) == 1

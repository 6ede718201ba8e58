"""Sign-in by proxy headers, which count only on connections from the configured addresses."""

from datetime import timedelta

import pytest
from asgiref.testing import ApplicationCommunicator
from django.test import Client
from django.utils import timezone

from dashboard.accounts import tokens
from dashboard.accounts.models import Role, User
from dashboard.accounts.sso.models import Identity
from dashboard.asgi import application
from dashboard.core.config.sso import load_sso_settings
from dashboard.install.supervisor.processes import list_processes
from tests.accounts.sso.helpers import get_token_status, is_signed_in, list_roles, map_role
from tests.accounts.test_every_url import ADDRESSES
from tests.support.builders import PASSWORD, make_user
from tests.support.waiting import scale_timeout
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.django_db
PROXY, STRANGER = "192.0.2.10", "192.0.2.99"


@pytest.fixture(autouse=True)
def _trusted_proxy(settings, db):
    settings.WARREN_SSO = load_sso_settings(
        {
            "WARREN_PROXY_AUTH_NETWORKS": PROXY,
            "WARREN_PROXY_AUTH_NAME_HEADER": "X-Name",
            "WARREN_PROXY_AUTH_SIGN_OUT_URL": "/oauth2/sign_out",
        }
    )
    settings.WARREN_PROXIES = 1
    map_role("admins", Role.ADMINISTRATOR)
    map_role("staff", Role.VIEWER)


def make_client_from(
    peer: str, user: str = "mara", groups: str = "admins", like: Client | None = None, **headers: str
) -> Client:
    """Return a client that connects from `peer`. `like` shares its cookies."""
    forwarded = {"X-Forwarded-User": user, "X-Forwarded-Groups": groups, "X-Forwarded-For": PROXY}
    client = Client(REMOTE_ADDR=peer, headers=forwarded | headers)
    if like is not None:
        client.cookies = like.cookies
    return client


@pytest.mark.slow
def test_untrusted_proxy_headers_are_ignored_on_every_route():
    assert make_client_from(PROXY).get("/settings/members").status_code == 200
    stranger, anonymous = make_client_from(STRANGER), Client(REMOTE_ADDR=STRANGER)
    assert {"api/v1/members", "rabbitmq/1", "metrics"} <= set(ADDRESSES)
    for route in ADDRESSES:
        for method in ("GET", "POST"):
            got, expected = (client.generic(method, f"/{route}") for client in (stranger, anonymous))
            assert (got.status_code, got.get("Location")) == (expected.status_code, expected.get("Location")), route

    assert "mara" not in Page.open(stranger, "/").text


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
async def test_proxy_headers_cannot_authenticate_websocket_or_mcp_requests():
    headers = [(b"host", b"localhost"), (b"x-forwarded-user", b"mara"), (b"x-forwarded-groups", b"admins")]
    for peer in (STRANGER, PROXY):
        scope = {"query_string": b"", "client": (peer, 50000), "scheme": "http", "server": ("localhost", 80)}
        origin = (b"origin", b"http://localhost")
        socket = ApplicationCommunicator(
            application, scope | {"type": "websocket", "path": "/ws/live", "headers": [*headers, origin]}
        )
        await socket.send_input({"type": "websocket.connect"})
        while (event := await socket.receive_output(30))["type"] == "websocket.accept":
            pass
        assert (event["type"], event["code"]) == ("websocket.close", 4401)
        await socket.send_input({"type": "websocket.disconnect", "code": 4401})
        await socket.wait(scale_timeout(30))

        mcp = ApplicationCommunicator(
            application, scope | {"type": "http", "method": "POST", "path": "/mcp", "headers": headers}
        )
        await mcp.send_input({"type": "http.request", "body": b"{}"})
        assert (await mcp.receive_output(scale_timeout(60)))["status"] == 401
        await mcp.wait(scale_timeout(30))


def test_group_changes_are_applied_on_each_request():
    browser = make_client_from(
        f"::ffff:{PROXY}", "u-17", "other, admins", **{"X-Name": "Zoë K".encode().decode("latin-1")}
    )
    assert browser.get("/settings/members").status_code == 200
    token = tokens.create_token(User.objects.get(username="Zoë-K"), "script")[0]
    assert make_client_from(PROXY, "u-17", "staff", browser).get("/settings/members").status_code == 403
    assert list_roles("Zoë-K") == ["viewer on all brokers"]
    assert "Your groups: “other”" in Page.open(make_client_from(PROXY, "u-17", "other", browser), "/").text
    assert get_token_status(token) == 401


def test_header_that_is_not_utf8_is_refused():
    page = Page.open(make_client_from(PROXY, "zo\xeb"), "/")
    assert "X-Forwarded-User header is not UTF-8" in page.text
    assert not Identity.objects.exists()


def test_api_requests_do_not_refresh_group_membership():
    browser = make_client_from(PROXY, groups="staff")
    browser.get("/account/tokens")
    confirmed_at = timezone.now() - timedelta(hours=1)
    Identity.objects.update(confirmed_at=confirmed_at)
    assert make_client_from(PROXY, groups="admins", like=browser).get("/api/v1/members").status_code == 401
    assert is_signed_in(browser)
    assert (list_roles("mara"), Identity.objects.get().confirmed_at) == (["viewer on all brokers"], confirmed_at)


def test_web_server_runs_with_proxy_headers_disabled():
    assert "--no-proxy-headers" in next(child for child in list_processes() if child.name == "web").argv


def test_session_ends_when_the_proxy_user_changes():
    browser = make_client_from(PROXY)
    browser.get("/account/tokens")
    assert is_signed_in(browser)
    assert make_client_from(PROXY, "noor", "staff", browser).get("/settings/members").status_code == 403
    assert browser.session["_auth_user_id"] == str(User.objects.get(username="noor").pk)
    assert not is_signed_in(make_client_from(STRANGER, "noor", "staff", browser))


def test_proxy_header_cannot_authenticate_a_local_account():
    make_user("root", Role.ADMINISTRATOR)
    assert "A member named “root” already exists" in Page.open(make_client_from(PROXY, "root", "staff"), "/").text
    assert "invalid X-Forwarded-User header" in Page.open(make_client_from(PROXY, "root,mara"), "/").text
    assert User.objects.count() == 1


def test_local_member_can_link_their_account_through_the_proxy():
    browser = make_client_from(PROXY, "mara", "staff", signed_in(make_user("mara")))
    assert browser.post("/account/sso/link", {"password": PASSWORD}).url == "/"
    assert (User.objects.get().kind, is_signed_in(browser)) == ("proxy", True)


def test_local_administrators_can_always_use_a_password(settings):
    settings.WARREN_PASSWORD_SIGN_IN = False
    make_user("root", Role.ADMINISTRATOR)
    make_user("noor", Role.OPERATOR)
    browser = make_client_from(PROXY, groups="staff")
    browser.get("/account/tokens")
    assert browser.post("/account/sign-out")["Refresh"] == "0; url=/oauth2/sign_out"
    page = Page.open(browser, "/account/sign-in")
    assert "Continue as mara" in page.links
    page = page.press("Sign in", username="noor", password=PASSWORD)
    assert "Only administrators can sign in with a password." in page.text
    assert not is_signed_in(browser)
    page.press("Sign in", username="root", password=PASSWORD)
    assert browser.get("/settings/members").status_code == 200


def test_proxy_does_not_interrupt_second_factor_setup(settings):
    settings.WARREN_REQUIRE_SECOND_FACTOR = "administrator"
    browser = make_client_from(PROXY, like=signed_in(make_user("root", Role.ADMINISTRATOR)))
    assert browser.get("/account/tokens").url.startswith("/account/second-factor/")
    assert make_client_from(PROXY).get("/account/tokens").status_code == 200

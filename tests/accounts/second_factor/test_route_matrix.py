"""Without a second factor, an administrator with the correct password can reach only the form."""

from base64 import b64encode
from typing import Any

import pytest
from asgiref.sync import async_to_sync
from asgiref.testing import ApplicationCommunicator
from django.test import Client

from dashboard.accounts.models import Role
from dashboard.asgi import application
from dashboard.shell.live.socket import NOT_SIGNED_IN
from tests.accounts.second_factor.helpers import BASE, VERIFY, add_authenticator_app, enter_password, is_signed_in
from tests.accounts.test_every_url import ADDRESSES, OPEN
from tests.shell.live.client import Socket
from tests.shell.live.conftest import live_db
from tests.support.builders import PASSWORD, make_broker, make_user
from tests.support.waiting import scale_timeout

__all__ = ["live_db"]
SETUP_PAGES = {f"{BASE}/{name}" for name in ("required", "app", "passkey", "recovery-codes")}
BASIC = f"Basic {b64encode(f'mara:{PASSWORD}'.encode()).decode()}"


@pytest.fixture(params=["code pending", "not enrolled"])
def half_signed_in(request: pytest.FixtureRequest, settings: Any) -> tuple[Client, set[str], str]:
    """A client, the pages that it may open, and the page that all others redirect to."""
    user = make_user("mara", Role.ADMINISTRATOR)
    make_broker("confidential", pk=1)
    if request.param == "code pending":
        add_authenticator_app(enter_password(user))
        return enter_password(user), {VERIFY}, "/account/sign-in"
    settings.WARREN_REQUIRE_SECOND_FACTOR = "administrator"
    return enter_password(user), SETUP_PAGES | {VERIFY}, f"{BASE}/required"


@pytest.mark.slow
@pytest.mark.django_db
def test_http_routes_require_the_second_factor(half_signed_in: tuple[Client, set[str], str]) -> None:
    client, allowed, form = half_signed_in
    forms = (form, "/account/sign-in")
    assert {"metrics", "rabbitmq/1", "api/v1/audit"} <= set(ADDRESSES)
    for address in ADDRESSES:
        path = f"/{address}"
        if path in allowed or address in OPEN:
            assert "confidential" not in client.get(path).text, path
            continue
        for method in ("GET", "POST", "PUT", "PATCH", "DELETE") if address.startswith("api/") else ("GET", "POST"):
            response = client.generic(method, path)
            assert response.status_code in {302, 401, 405}, (method, path)
            assert response.status_code != 302 or response["Location"].startswith(forms), (method, path)
    assert "confidential" not in client.get("/no-such-page").text
    for path in ("/rabbitmq/confidential/api/overview", "/api/v1/brokers", "/metrics"):
        assert client.get(path, headers={"Authorization": BASIC}).status_code == 401
    assert any(client.get(path).status_code == 200 for path in allowed), "the session must have survived the matrix"
    assert not is_signed_in(client)


@pytest.mark.usefixtures("live_db")
def test_websocket_and_mcp_require_the_second_factor(half_signed_in: tuple[Client, set[str], str]) -> None:
    session = half_signed_in[0].cookies["sessionid"].value

    async def get_close_code() -> int:
        return await (await Socket(session).open()).wait_for_close_code()

    async def get_mcp_status(authorization: str) -> int:
        headers = [(b"cookie", f"sessionid={session}".encode()), (b"authorization", authorization.encode())]
        scope = {"type": "http", "method": "POST", "path": "/mcp", "query_string": b"", "headers": headers}
        communicator = ApplicationCommunicator(application, scope)
        await communicator.send_input({"type": "http.request", "body": b"{}"})
        return int((await communicator.receive_output(timeout=scale_timeout(60)))["status"])

    assert async_to_sync(get_close_code)() == NOT_SIGNED_IN
    for authorization in ("", BASIC, f"Bearer {PASSWORD}", f"Bearer {session}"):
        assert async_to_sync(get_mcp_status)(authorization) == 401

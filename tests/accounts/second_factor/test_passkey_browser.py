"""A passkey with Chromium's virtual authenticator, and a lost phone."""

import re
from typing import Any

import pytest
from playwright.sync_api import Page, expect
from pytest_django.live_server_helper import LiveServer

from dashboard.accounts.models import Role
from tests.accounts.second_factor.helpers import generate_totp_code
from tests.shell.test_accessibility_browser import find_axe_violations
from tests.support.builders import PASSWORD, make_user
from tests.support.warren.browser import BrowserErrors

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(400)]
AUTHENTICATOR = {"protocol": "ctap2", "transport": "internal", "hasUserVerification": True, "isUserVerified": True}


def test_user_can_sign_in_with_a_passkey(
    page: Page, live_server: LiveServer, settings: Any, complaints: BrowserErrors
) -> None:
    settings.WARREN_REQUIRE_SECOND_FACTOR = "operator"
    make_user("noor", Role.OPERATOR)
    devtools = page.context.new_cdp_session(page)
    devtools.send("WebAuthn.enable")
    phone = devtools.send("WebAuthn.addVirtualAuthenticator", {"options": AUTHENTICATOR})

    def press(name: str) -> None:
        page.get_by_role("button", name=name, exact=True).click()

    def enter_password() -> None:
        page.context.clear_cookies()
        page.goto(f"{live_server.url}/account/security")
        page.get_by_label("Username").fill("noor")
        page.get_by_label("Password").fill(PASSWORD)
        press("Sign in")

    enter_password()
    expect(page.get_by_text("Your role requires a second factor")).to_be_visible()
    page.get_by_role("link", name="Use an authenticator app").click()
    expect(page.get_by_alt_text("Setup QR code")).to_be_visible()
    assert find_axe_violations(page) == []
    page.get_by_label("Six-digit code").fill(generate_totp_code(page.locator("#setup-key").inner_text()))
    press("Add app")
    codes = page.locator("#recovery-codes").inner_text().split()
    page.get_by_role("link", name="I saved the codes").click()

    page.get_by_role("link", name="Add passkey…").click()
    page.locator("#dialog").get_by_label("Name", exact=True).fill("Phone")
    press("Add passkey")
    expect(page.get_by_role("row", name=re.compile("Passkey “Phone”"))).to_be_visible()
    assert find_axe_violations(page) == []

    enter_password()
    expect(page.get_by_role("button", name="Use a passkey")).to_be_visible()
    assert find_axe_violations(page) == []
    press("Use a passkey")
    expect(page.get_by_role("row", name=re.compile("Passkey “Phone”"))).not_to_contain_text("Never")

    devtools.send("WebAuthn.clearCredentials", phone)
    enter_password()
    press("Use a passkey")
    expect(page.get_by_role("alert")).to_contain_text("canceled or timed out")
    page.get_by_label("Authenticator or recovery code").fill(codes[0])
    press("Verify")
    expect(page.get_by_text("9 recovery codes left")).to_be_visible()
    page.get_by_role("link", name=re.compile("Remove…\\s*Authenticator app")).click()
    press("Remove")
    expect(page.get_by_role("link", name="Add authenticator app…")).to_be_visible()
    press("Revoke all other sessions")
    expect(page.get_by_text("Revoked 2 sessions.")).to_be_visible()
    # The live server has no WebSocket.
    complaints.found[:] = [text for text in complaints.found if "WebSocket" not in text]

"""A running Warren, a real provider and Chromium: the first sign-in, and each way that sign-in fails."""

import pytest
from playwright.sync_api import Page, expect

from tests.accounts.sso.provider import SECRET, Provider

# Runs the periodic task as if the recheck interval had passed.
RECHECK = """
from dashboard.accounts.sso.models import Identity
from dashboard.accounts.sso.tasks import recheck_members
Identity.objects.update(checked_at="2000-01-01T00:00Z")
recheck_members()
"""


@pytest.fixture
def provider(tmp_path):
    provider = Provider(tmp_path)
    yield provider
    provider.stop()


def test_single_sign_on_works_and_explains_its_failures(provider, make_dashboard, new_context):
    warren = make_dashboard(environment=provider.environment | {"WARREN_PASSWORD_SIGN_IN": "0"})
    provider.configure(redirect_uris=[f"{warren.url}/account/sso/callback"])
    admin, page = new_context().new_page(), new_context().new_page()
    tokens_url = f"{warren.url}/account/tokens"

    def sign_in(account: str, *, consent: bool = False) -> Page:
        page.context.clear_cookies()
        page.goto(tokens_url)
        page.get_by_role("link", name="Sign in with Acme ID").click()
        page.fill("[name=account]", account)
        page.get_by_role("button", name="Log in").click()
        if consent:
            page.get_by_role("button", name="Allow").click()
        return page

    # The provider is down, and the local administrator still signs in.
    admin.goto(f"{warren.url}/settings/members")
    admin.get_by_role("link", name="Sign in with Acme ID").click()
    expect(admin.get_by_role("alert")).to_contain_text(f"provider at 127.0.0.1:{provider.port} is not responding")
    admin.get_by_text("Sign in as a local administrator").click()
    admin.fill("[name=username]", "admin")
    admin.fill("[name=password]", warren.password)
    admin.keyboard.press("Enter")
    admin.wait_for_url(f"{warren.url}/settings/members")
    for group, role in (("staff", "viewer"), ("sre", "operator")):
        admin.get_by_role("link", name="Map group to role…").click()
        admin.locator("[name=group]").fill(group)
        admin.locator("[name=role]").select_option(role)
        admin.get_by_role("button", name="Save mapping").click()
        expect(admin.get_by_role("row", name=f"{group} {role} on all brokers")).to_be_visible()

    # The client secret is wrong.
    provider.set_account("u1", "mara", "staff", "sre")
    provider.configure(secret="rotated")
    provider.start()
    expect(sign_in("u1").get_by_role("alert")).to_contain_text("rejected Warren's client credentials")
    provider.stop()
    provider.configure(secret=SECRET)
    provider.start()

    # Two minutes of clock skew are tolerated, although the ID token lasts one minute. Ten minutes are explained.
    provider.configure(clock_offset_s=600)
    expect(sign_in("u1").get_by_role("alert")).to_contain_text("minutes ahead of Warren's clock")
    for offset_s in (120, -120):
        provider.configure(clock_offset_s=offset_s)
        expect(sign_in("u1", consent=offset_s > 0).locator("main")).to_contain_text("operator on all brokers")
        assert page.url == tokens_url
    provider.configure(clock_offset_s=0)
    page.fill("main [name=name]", "script")
    page.get_by_role("button", name="Create token").click()
    script = warren.api(page.locator("#token").inner_text())

    # The user leaves a group while signed in.
    provider.set_account("u1", "mara", "staff")
    warren.manage("shell", "-c", RECHECK)
    page.goto(tokens_url)
    expect(page.locator("main")).to_contain_text("Your roles: viewer on all brokers.")
    assert script.get(f"{warren.url}/api/v1/brokers").status_code == 200

    # The user is removed at the provider.
    provider.remove_account("u1")
    warren.manage("shell", "-c", RECHECK)
    page.goto(tokens_url)
    expect(page.get_by_role("alert")).to_contain_text("ended your session or removed your account")
    assert script.get(f"{warren.url}/api/v1/brokers").status_code == 401
    expect(sign_in("u1").get_by_role("alert")).to_contain_text("denied access: Unknown user")

    # Linking leaves Warren after a form, which the CSP must allow. The last local administrator is refused.
    provider.set_account("u2", "admin", "sre")
    admin.goto(f"{warren.url}/account/sso/link")
    admin.fill("main [name=password]", warren.password)
    admin.get_by_role("button", name="Link account").click()
    admin.fill("[name=account]", "u2")
    admin.get_by_role("button", name="Log in").click()
    expect(admin.get_by_text("You are the last local administrator")).to_be_visible()
    assert "Traceback" not in warren.log

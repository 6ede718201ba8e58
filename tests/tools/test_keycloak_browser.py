"""Signs in to Warren through Keycloak, in Chromium."""

import pytest
from playwright.sync_api import expect

from tests.accounts.sso.test_oidc_browser import RECHECK
from tests.support.warren.dashboard_server import free_port
from tests.tools.keycloak import REALM, run_keycloak

pytestmark = pytest.mark.timeout(900)


@pytest.fixture(scope="module")
def keycloak(tmp_path_factory):
    with run_keycloak(tmp_path_factory.mktemp("keycloak") / "log") as running:
        groups = [{"name": "staff"}, {"name": "sales"}, {"name": "platform", "subGroups": [{"name": "sre"}]}]
        running.create("", {"realm": REALM, "enabled": True, "groups": groups})
        yield running


@pytest.fixture(scope="module")
def warren(keycloak, make_dashboard):
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    settings = keycloak.register_warren(url) | {"WARREN_PORT": str(port), "WARREN_TRUSTED_ORIGINS": url}
    server = make_dashboard(environment=settings)
    api = server.api(server.token())
    for group, role in (("/staff", "viewer"), ("/platform/sre", "operator")):
        api.post(f"{url}/api/v1/sso/mappings", json={"group": group, "role": role}).raise_for_status()
    yield server
    assert "Traceback" not in server.log


@pytest.fixture
def sign_in(keycloak, warren, page):
    """A function that opens the tokens page, which shows the user's roles, and signs in at Keycloak."""

    def submit(username):
        page.goto(f"{warren.url}/account/tokens")
        page.get_by_role("link", name="Sign in with Keycloak").click()
        page.fill("#kc-form-login #username", username)
        page.fill("#kc-form-login #password", keycloak.password)
        page.click("#kc-login")

    return submit


def recheck(warren, page):
    warren.manage("shell", "-c", RECHECK)
    page.goto(f"{warren.url}/account/tokens")


def test_roles_follow_groups(keycloak, warren, page, sign_in):
    user = keycloak.create_user("mara", "/staff", "/platform/sre")
    sign_in("mara")
    expect(page.locator("main")).to_contain_text("operator on all brokers")

    keycloak.leave_group(user, "/platform/sre")
    recheck(warren, page)
    expect(page.locator("main")).to_contain_text("Your roles: viewer on all brokers.")

    # Keycloak omits the claim for a user without groups.
    keycloak.leave_group(user, "/staff")
    recheck(warren, page)
    expect(page.get_by_role("link", name="Sign in with Keycloak")).to_be_visible()


@pytest.mark.parametrize(("name", "groups", "error"), [("sam", ["/sales"], "/sales"), ("noa", [], "no groups")])
def test_user_without_a_mapped_group_is_refused(keycloak, warren, page, sign_in, name, groups, error):
    keycloak.create_user(name, *groups)
    sign_in(name)
    expect(page.get_by_role("alert")).to_contain_text(error)
    assert page.request.get(f"{warren.url}/api/v1/brokers").status == 401


def test_missing_offline_access_role_is_explained(keycloak, page, sign_in):
    roles = f"{keycloak.create_user('olga', '/staff')}/role-mappings/realm"
    keycloak.api("DELETE", roles, keycloak.api("GET", roles).json())
    sign_in("olga")
    expect(page.get_by_role("alert")).to_contain_text("offline_access")


@pytest.mark.parametrize(("name", "method", "body"), [("dora", "PUT", {"enabled": False}), ("remy", "DELETE", None)])
def test_disabled_or_removed_user_loses_access(keycloak, warren, page, sign_in, name, method, body):
    user = keycloak.create_user(name, "/staff")
    sign_in(name)
    page.fill("main [name=name]", "script")
    page.get_by_role("button", name="Create token").click()
    script = warren.api(page.locator("#token").inner_text())
    assert script.get(f"{warren.url}/api/v1/brokers").status_code == 200

    keycloak.api(method, user, body)
    recheck(warren, page)
    expect(page.get_by_role("alert")).to_contain_text("ended your session or removed your account")
    assert script.get(f"{warren.url}/api/v1/brokers").status_code == 401


def test_user_can_sign_out_and_in_again(keycloak, warren, page, sign_in):
    user = keycloak.create_user("ines", "/staff")
    sign_in("ines")
    page.get_by_role("button", name="ines").click()
    page.get_by_role("button", name="Sign out").click()
    expect(page.get_by_role("link", name="Sign in with Keycloak")).to_be_visible()
    assert page.request.get(f"{warren.url}/api/v1/brokers").status == 401

    # As the manual warns, a first sign-in with offline_access leaves no Keycloak session.
    assert keycloak.api("GET", f"{user}/sessions").json() == []
    sign_in("ines")
    expect(page.locator("main")).to_contain_text("Your roles: viewer on all brokers.")

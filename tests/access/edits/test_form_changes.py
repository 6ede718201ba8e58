"""An access form opens with the broker's values, and saves only what its user changed."""

from collections.abc import Callable
from typing import Any
from urllib.parse import urlencode

import pytest

from brokers.access.models import Plan
from dashboard.accounts.models import Role
from tests.access.edits.conftest import BrokerSandbox, apply
from tests.access.edits.test_history import trigger_access_read
from tests.messages.replays.dialogs import Dialog
from tests.support.builders import make_broker, make_user
from tests.support.warren.pages import signed_in

pytestmark = pytest.mark.gate
Opener = Callable[..., Dialog]


@pytest.fixture
def open_form(any_place: BrokerSandbox) -> Opener:
    browser = signed_in(make_user("root", Role.ADMINISTRATOR))
    return lambda **query: Dialog(browser, f"/brokers/{any_place.broker.pk}/access/edit?{urlencode(query)}")


def save(form: Dialog, **changes: str) -> list[dict[str, Any]]:
    """Submit the form, apply its plan, and return the plan's edits."""
    result = form.submit(**changes)
    assert result.status == 302, result.text
    return apply(Plan.objects.latest("pk"))[0].edits


def test_permissions_changed_before_and_after_opening_stay(any_place: BrokerSandbox, open_form: Opener) -> None:
    user, vhost = any_place.user("billing"), any_place.vhost("shop")
    any_place.permit(user, vhost, ".*", ".*", ".*")
    trigger_access_read(any_place)
    any_place.permit(user, vhost, "^$", "^a", "^payments")

    form = open_form(user=user, vhost=vhost)
    assert [form.fields[name] for name in ("configure", "write", "read")] == ["^$", "^a", "^payments"]
    any_place.permit(user, vhost, "^$", "^$", "^payments")
    [edit] = save(form, read="")

    assert edit == {"operation": "set_permissions", "user": user, "vhost": vhost, "read": ""}
    assert any_place.row(user, vhost) == {"configure": "^$", "write": "^$", "read": ""}


def test_unchanged_form_restores_nothing(any_place: BrokerSandbox, open_form: Opener) -> None:
    user, vhost = any_place.user("billing"), any_place.vhost("shop")
    save(open_form(user=user, vhost=vhost))
    assert any_place.row(user, vhost) == {"configure": "", "write": "", "read": ""}

    form = open_form(user=user, vhost=vhost)
    any_place.permit(user, vhost, read="^a")

    assert "Nothing would change" in form.submit().text


def test_changes_survive_a_validation_error(any_place: BrokerSandbox, open_form: Opener) -> None:
    user, vhost = any_place.user("billing"), any_place.vhost("shop")
    any_place.permit(user, vhost, "a", "b", "c")
    refused = open_form(user=user, vhost=vhost).submit(configure="", read="(")
    assert refused.status == 422
    any_place.permit(user, vhost, "a", "newer", "c")

    save(refused, read="d")

    assert any_place.row(user, vhost) == {"configure": "", "write": "newer", "read": "d"}


def test_values_shown_for_one_vhost_are_not_saved_in_another(any_place: BrokerSandbox, open_form: Opener) -> None:
    user, first, second = any_place.user("billing"), any_place.vhost("a"), any_place.vhost("b")
    any_place.permit(user, first, ".*", ".*", ".*")
    any_place.permit(user, second, "b", "b", "b")

    save(open_form(user=user, vhost=first), vhost=second, read="typed")
    assert any_place.row(user, second) == {"configure": "b", "write": "b", "read": "typed"}

    save(open_form(user=user, vhost=first), vhosts=second, read="both")
    assert any_place.row(user, second) == {"configure": "b", "write": "b", "read": "both"}

    save(open_form(user=user, vhost=first), vhosts=second, only="all")
    assert any_place.row(user, second) == {"configure": ".*", "write": ".*", "read": "both"}


def test_topic_pattern_changed_after_opening_stays(any_place: BrokerSandbox, open_form: Opener) -> None:
    user, vhost = any_place.user("billing"), any_place.vhost("shop")
    path = f"topic-permissions/{vhost}/{user}"
    form = open_form(operation="set_topic_permissions", user=user, vhost=vhost, exchange="amq.topic")
    any_place.real.api("PUT", path, {"exchange": "amq.topic", "write": "^eu", "read": ".*"})

    save(form, read="^us")

    assert [(row["write"], row["read"]) for row in any_place.real.api("GET", path)] == [("^eu", "^us")]


def test_only_the_added_and_removed_tags_are_saved(any_place: BrokerSandbox, open_form: Opener) -> None:
    user = any_place.user("billing", tags="administrator,management")
    form = open_form(operation="set_user_tags", user=user)
    assert form.fields["tags"] == "administrator, management"
    any_place.user("billing", tags="management,impersonator")

    save(form, tags="administrator, monitoring")

    assert sorted(any_place.real.api("GET", f"users/{user}")["tags"]) == ["impersonator", "monitoring"]


@pytest.mark.parametrize(("kind", "other"), [("user", "max-channels"), ("vhost", "max-queues")])
def test_limit_changed_after_opening_stays(any_place: BrokerSandbox, open_form: Opener, kind: str, other: str) -> None:
    name = getattr(any_place, kind)("billing")
    path = f"{kind}-limits/{name}"
    any_place.real.api("PUT", f"{path}/max-connections", {"value": 5})
    form = open_form(operation=f"set_{kind}_limits", **{kind: name})
    assert (form.fields["max-connections"], form.fields[other]) == ("5", "")
    any_place.real.api("PUT", f"{path}/{other}", {"value": 7})

    save(form, **{"max-connections": ""})

    assert any_place.real.api("GET", path)[0]["value"] == {other: 7}


@pytest.mark.django_db
def test_form_reports_an_unreachable_broker() -> None:
    browser = signed_in(make_user("root", Role.ADMINISTRATOR))
    form = Dialog(browser, f"/brokers/{make_broker('shop').pk}/access/edit?user=billing&vhost=shop")
    assert "Warren can't read the permissions on shop" in form.text
    refused = form.submit(read="^a")
    assert (refused.status, refused.fields["read"]) == (422, "^a")

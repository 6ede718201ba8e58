"""A token allows message loss through the gateway only if its creator asks for that."""

import pytest
from django.core.management import call_command

from dashboard.accounts.models import ApiToken, AuditEntry, Role, User
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.django_db


@pytest.mark.parametrize("is_allowed", [False, True])
def test_pages_api_and_command_set_the_option(is_allowed):
    admin, service = make_user("root", Role.ADMINISTRATOR), make_user("tool")
    User.objects.filter(pk=service.pk).update(kind=User.Kind.SERVICE)
    option = {"allow_message_loss": True} if is_allowed else {}
    Page.open(signed_in(admin), "/account/tokens").press("Create token", name="new", **option)
    make_api_client(admin).call("POST", f"/members/{service.pk}/tokens", {"name": "new", **option})
    call_command("token", "create", "--user", "root", "--name", "new", *["--allow-message-loss"] * is_allowed)
    assert [token.allow_message_loss for token in ApiToken.objects.filter(name="new")] == [is_allowed] * 3
    entries = AuditEntry.objects.filter(action="user.api_token.create")
    assert [entry.intent["allow_message_loss"] for entry in entries] == [is_allowed] * 3

"""View guards: 404 for hidden objects, and 403 with an explanation for forbidden actions."""

import pytest
from django.http import Http404

from dashboard.accounts.guards import (
    RefusedError,
    get_broker_or_404,
    require_permission,
    require_role,
    require_vhost_access,
)
from dashboard.accounts.models import Grant, Permission, Role
from dashboard.accounts.rights import load_rights
from tests.support.builders import make_broker, make_user

pytestmark = pytest.mark.django_db


def test_hidden_broker_looks_like_a_missing_broker() -> None:
    shop, hidden = make_broker("shop"), make_broker("hidden")
    rights = load_rights(make_user("noor", (Role.VIEWER, shop, "tenant-*")))
    assert get_broker_or_404(rights, shop.pk) == shop
    details = set()
    for broker_id in (hidden.pk, 999_999):
        with pytest.raises(Http404) as caught:
            get_broker_or_404(rights, broker_id)
        details.add(str(caught.value))
    assert len(details) == 1
    with pytest.raises(Http404) as caught:
        require_role(rights, Role.OPERATOR, hidden)
    assert str(caught.value) in details


def test_views_enforce_vhost_roles() -> None:
    shop = make_broker("shop")
    rights = load_rights(make_user("noor", (Role.VIEWER, shop, "tenant-*")))
    require_vhost_access(rights, shop, "tenant-a")
    with pytest.raises(Http404):
        require_vhost_access(rights, shop, "payments")
    with pytest.raises(Http404):
        require_role(rights, Role.VIEWER, shop, "payments")
    require_role(rights, Role.VIEWER, shop, "tenant-a")
    with pytest.raises(RefusedError, match=r"operator role on vhost tenant-a of shop\. Your role is viewer"):
        require_role(rights, Role.OPERATOR, shop, "tenant-a")
    with pytest.raises(RefusedError, match=r"viewer role on all vhosts of shop\. You don't have this role"):
        require_role(rights, Role.VIEWER, shop)
    with pytest.raises(RefusedError, match=r"administrator role on all brokers\. You don't have"):
        require_role(rights, Role.ADMINISTRATOR)


def test_error_mentions_the_missing_permission() -> None:
    shop = make_broker("shop")
    noor = make_user("noor", (Role.OPERATOR, shop, "tenant-*"))
    with pytest.raises(RefusedError) as caught:
        require_permission(load_rights(noor), Permission.PEEK, shop, "tenant-a")
    assert str(caught.value) == (
        "Peeking at messages on vhost tenant-a of shop requires the operator role with the “Peek at messages” "
        "permission. An administrator can grant the permission in Settings › Members."
    )
    with pytest.raises(Http404):
        require_permission(load_rights(noor), Permission.PEEK, shop, "payments")
    with pytest.raises(Http404):
        require_permission(load_rights(noor), Permission.PEEK, make_broker("hidden"), "tenant-a")
    Grant.objects.update(may_peek=True)
    require_permission(load_rights(noor), Permission.PEEK, shop, "tenant-a")
    with pytest.raises(RefusedError, match="publishing messages on vhost tenant-a of shop"):
        require_permission(load_rights(noor), Permission.REPLAY, shop, "tenant-a")

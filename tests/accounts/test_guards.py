"""What views begin with: 404 for what a person does not see, 403 with a sentence for what they may not do."""

from __future__ import annotations

import pytest
from django.http import Http404

from dashboard.accounts.guards import RefusedError, broker_or_404, check_vhost, require, require_power
from dashboard.accounts.models import Grant, Power, Role
from dashboard.accounts.rights import rights_of
from tests.support.builders import make_broker, make_user

pytestmark = pytest.mark.django_db


def test_it_tells_a_hidden_broker_from_a_missing_one_by_nothing() -> None:
    shop, hidden = make_broker("shop"), make_broker("hidden")
    rights = rights_of(make_user("noor", (Role.VIEWER, shop, "tenant-*")))
    assert broker_or_404(rights, shop.pk) == shop
    sentences = set()
    for broker_id in (hidden.pk, 999_999):
        with pytest.raises(Http404) as caught:
            broker_or_404(rights, broker_id)
        sentences.add(str(caught.value))
    assert len(sentences) == 1
    with pytest.raises(Http404) as caught:
        require(rights, Role.OPERATOR, hidden)
    assert str(caught.value) in sentences


def test_it_hides_vhosts_and_names_missing_roles() -> None:
    shop = make_broker("shop")
    rights = rights_of(make_user("noor", (Role.VIEWER, shop, "tenant-*")))
    check_vhost(rights, shop, "tenant-a")
    with pytest.raises(Http404):
        check_vhost(rights, shop, "payments")
    with pytest.raises(Http404):
        require(rights, Role.VIEWER, shop, "payments")
    require(rights, Role.VIEWER, shop, "tenant-a")
    with pytest.raises(RefusedError, match=r"operator role on vhost tenant-a of shop\. Your role is viewer"):
        require(rights, Role.OPERATOR, shop, "tenant-a")
    with pytest.raises(RefusedError, match=r"viewer role on all vhosts of shop\. You don't have this role"):
        require(rights, Role.VIEWER, shop)
    with pytest.raises(RefusedError, match=r"administrator role on all brokers\. You don't have"):
        require(rights, Role.ADMINISTRATOR)


def test_it_says_which_power_is_missing_and_who_grants_it() -> None:
    shop = make_broker("shop")
    noor = make_user("noor", (Role.OPERATOR, shop, "tenant-*"))
    with pytest.raises(RefusedError) as caught:
        require_power(rights_of(noor), Power.LOOK, shop, "tenant-a")
    assert str(caught.value) == (
        "Peeking at messages on vhost tenant-a of shop requires the operator role with the “Peek at messages” "
        "permission. An administrator can grant the permission in Settings › Members."
    )
    with pytest.raises(Http404):
        require_power(rights_of(noor), Power.LOOK, shop, "payments")
    with pytest.raises(Http404):
        require_power(rights_of(noor), Power.LOOK, make_broker("hidden"), "tenant-a")
    Grant.objects.update(may_look=True)
    require_power(rights_of(noor), Power.LOOK, shop, "tenant-a")
    with pytest.raises(RefusedError, match="Replaying messages on vhost tenant-a of shop"):
        require_power(rights_of(noor), Power.REPLAY, shop, "tenant-a")

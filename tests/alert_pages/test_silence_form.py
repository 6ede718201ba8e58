"""Silences as people enter them: in the form for maintenance windows, and from an alert."""

import datetime as dt
import re
from html import unescape
from urllib.parse import urlencode
from zoneinfo import ZoneInfo

import pytest
from django.http import QueryDict
from django.utils import timezone

from brokers.alerts.models import Silence
from brokers.alerts.silences import covers, named
from brokers.series.metrics import Kind
from dashboard.accounts.models import Role
from dashboard.accounts.rights import rights_of
from dashboard.forms.silence import SilenceForm
from tests.alert_pages.test_pages import client_of, fire, words
from tests.alerts.rows import make_rule
from tests.support.builders import Seen, append_snapshot, make_broker, make_user
from tests.support.misbehaving import answers, misbehaving

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture
def admin():
    return client_of(make_user("mara", Role.ADMINISTRATOR))


def test_it_refuses_a_vhost_that_the_broker_does_not_have(admin):
    with misbehaving(answers([{"name": "payments"}])) as server:
        shop = make_broker("shop", management_url=server.url)
        entered = {"broker": shop.pk, "hours": "1", "reason": "upgrade"}
        # Its vhosts are unknown until it was polled.
        assert admin.post("/alerts/silence", entered | {"vhost": "payments"}).status_code == 302
        append_snapshot(shop, {Kind.VHOST: [Seen("", "payments")]})
        assert admin.post("/alerts/silence", entered | {"vhost": "payments"}).status_code == 302
        for vhost in ("payments*", "paymets"):
            refused = admin.post("/alerts/silence", entered | {"vhost": vhost})
            assert refused.status_code == 422
            assert f"shop has no vhost “{vhost}”." in words(refused)
    assert Silence.objects.count() == 2


@pytest.mark.parametrize("name", ["orders ", " ", "  a[1]* \n", "my orders"])
def test_a_silence_from_an_alert_covers_its_object_alone(admin, name):
    shop, rule = make_broker("shop"), make_rule("Waits long")
    alert = fire(rule, shop, "payments", name)
    page = admin.get("/problems").content.decode()
    what = unescape(re.search(r'name="what" value="([^"]*)" checked', page)[1])
    admin.post("/alerts/silence", {"broker": shop.pk, "what": what, "hours": "1", "reason": "known"})
    silence = Silence.objects.get()
    assert covers(silence, alert)
    assert not covers(silence, fire(rule, shop, "payments", "orders", slot=1))
    assert named(silence.object) == name


def test_an_end_in_the_hour_that_comes_twice_is_the_second(admin):
    """Europe/Berlin, 25 October 2026: 03:00 summer time is 02:00 winter time."""
    berlin, rights = ZoneInfo("Europe/Berlin"), rights_of(make_user("ann", Role.OPERATOR))
    given = QueryDict(urlencode({"starts": "2026-10-25T01:00", "ends": "2026-10-25T02:30", "reason": "upgrade"}))
    form = SilenceForm(rights, given)
    with timezone.override(berlin):
        assert form.is_valid()
    assert form.document.ends_ms == dt.datetime(2026, 10, 25, 1, 30, tzinfo=dt.UTC).timestamp() * 1000


def test_errors_are_shown_at_their_fields(admin):
    entered = {"ends": "2000-01-01T00:00", "reason": "upgrade"}
    for wrong, field in (({}, "ends"), ({"ends": ""}, "ends"), ({"starts": "soon"}, "starts"), ({"rule": "7"}, "rule")):
        refused = admin.post("/alerts/silence", entered | wrong)
        assert refused.status_code == 422, wrong
        assert re.findall(r'class="err" id="f-(\w+)-e"', refused.text) == [field]
        assert 'value="upgrade"' in refused.text

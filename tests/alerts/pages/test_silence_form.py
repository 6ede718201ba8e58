"""Tests for the silence form."""

import datetime as dt
import re
from urllib.parse import urlencode
from zoneinfo import ZoneInfo

import pytest
from django.http import QueryDict
from django.utils import timezone

from brokers.findings.silences.models import Silence
from brokers.metrics.series.metrics import Kind
from dashboard.accounts.models import Role
from dashboard.accounts.rights import load_rights
from dashboard.alerts.forms.silence import SilenceForm
from tests.alerts.pages.test_pages import get_page_text, make_client
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user
from tests.support.simulated.misbehaving import misbehaving_server, respond_with

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture
def admin():
    return make_client(make_user("mara", Role.ADMINISTRATOR))


def test_silence_form_rejects_unknown_vhost(admin):
    with misbehaving_server(respond_with([{"name": "payments"}])) as server:
        shop = make_broker("shop", management_url=server.url)
        entered = {
            "broker": shop.pk,
            "ends": f"{dt.datetime.now(dt.UTC) + dt.timedelta(days=2):%Y-%m-%dT%H:%M}",
            "reason": "upgrade",
        }
        # Its vhosts are unknown until it was polled.
        assert admin.post("/alerts/silence", entered | {"vhost": "payments"}).status_code == 302
        append_snapshot(shop, {Kind.VHOST: [SnapshotObject("", "payments")]})
        assert admin.post("/alerts/silence", entered | {"vhost": "payments"}).status_code == 302
        for vhost in ("payments*", "paymets"):
            refused = admin.post("/alerts/silence", entered | {"vhost": vhost})
            assert refused.status_code == 422
            assert f"shop has no vhost “{vhost}”." in get_page_text(refused)
    assert Silence.objects.count() == 2


def test_end_time_repeated_by_dst_uses_the_second_occurrence(admin):
    """Europe/Berlin, 25 October 2026: 03:00 summer time is 02:00 winter time."""
    berlin, rights = ZoneInfo("Europe/Berlin"), load_rights(make_user("ann", Role.OPERATOR))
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

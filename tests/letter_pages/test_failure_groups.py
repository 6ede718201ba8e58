"""What Warren remembers of failure groups: their growth, a note, and that one is silenced."""

from __future__ import annotations

import re
from html import unescape

from brokers.messages.groups import titles
from brokers.messages.models import FailureGroup
from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from tests.letter_pages.conftest import failed
from tests.letter_pages.test_queue_page import address, client_of
from tests.support.builders import make_user
from tests.support.letters import Shop


def test_a_group_has_its_growth_and_a_note_and_comes_last_once_it_is_silenced(
    here: Broker, vhost: str, shop: Shop
) -> None:
    client = client_of(make_user("a", Role.ADMINISTRATOR))
    first = client.post(address(here, vhost), {"do": "look"}).content.decode()
    assert " since " not in first
    assert first.index("ProviderTimeout") < first.index("CardRefused")

    which = next(unescape(one) for one in re.findall(r'href="([^"]*dead-letters/group[^"]*)"', first))
    assert "6 messages at the last peek." in client.get(which).content.decode()
    answer = client.post(which, {"note": "Ask the provider <b>", "silenced": "1"})
    assert answer["Location"].endswith("&look=1")
    for number in range(3):
        shop.channel.basic_publish("orders", "order.created", b"{}", failed(number))
        shop.channel.basic_reject(shop._get("work")[0].delivery_tag, requeue=False)
    shop.wait("dead", 12)

    again = client.post(address(here, vhost), {"do": "look"}).content.decode()
    assert again.index("CardRefused") < again.index("ProviderTimeout")
    assert "Ask the provider &lt;b&gt;" in again
    assert "+2 since" in again
    group = FailureGroup.objects.get(silenced=True)
    assert group.count == 8

    # Another process can name it too.
    titles._titles.clear()
    assert titles.title_of(group.key).startswith("ProviderTimeout")


def test_who_may_not_look_reads_no_note(here: Broker, vhost: str) -> None:
    FailureGroup.objects.create(broker=here, vhost=vhost, queue="dead", key="k", title="A secret", read_ms=1)
    person = client_of(make_user("v", Role.VIEWER))
    page = person.get(f"/brokers/{here.pk}/dead-letters/group?vhost={vhost}&name=dead&group=k")
    assert page.status_code == 403
    assert "A secret" not in page.content.decode()

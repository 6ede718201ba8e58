"""Every URL requires sign-in and reveals nothing that the user may not see.

The URLs come from the resolver. A new one fails until routes/stored_data.py has an object for each of its parameters.
"""

import datetime as dt
import re
from urllib.parse import unquote_plus

import pytest
from django.test import Client

from brokers.core.clock import now_ms
from dashboard.accounts.rights import Permission, Role, load_rights
from dashboard.shell.live.refused import SubscriptionRefused
from dashboard.shell.live.topics import TOPICS
from tests.accounts.routes.actions import ACTIONS
from tests.accounts.routes.site import ROUTES, Member, Request, Site, site
from tests.accounts.routes.stored_data import COUNT, EXCHANGE, NODE, QUEUE, USER, VHOST

__all__ = ["site"]
pytestmark = [pytest.mark.gate, pytest.mark.django_db]

ADDRESSES = sorted({path.replace("*", "1") for _, path in ROUTES})
# Public URLs: sign-in pages and health probes.
OPEN = {
    "account/invitation/1",
    "account/sso/callback",
    "account/sso/sign-in",
    "account/sign-in",
    "account/sign-out",
    "healthz",
    "readyz",
}
# Static text, the same for everyone, and the API's response to unknown paths.
WITHOUT_DATA = {"components", "manual/", "manual/*", "api/v1/openapi.json", "api/v1/"}
_QUEUE = f"vhost: {VHOST}, name: {QUEUE}"
# The query that names a hidden object, by a pattern for the end of the path. The first match applies.
QUERIES = {
    r"^api/.*/series": f"{_QUEUE}, kind: queue",
    r"^api/.*/top": "measure: ready",
    r"^api/.*/sso/preview": "group: classified-group",
    r"^api/.*/preview": "broker_id: $brokers",
    r"^api/.*/access/who": f"vhost: {VHOST}, queue: {QUEUE}, operation: basic.consume",
    r"^api/.*/usage/user": f"vhost: {VHOST}, user: {USER}",
    r"^api/.*/(suggestions|topology|route|policies|definitions)": f"vhost: {VHOST}",
    r"^api/.*/(sources|inbox)": f"vhost: {VHOST}, queue: {QUEUE}",
    r"^api/.*/tap/plan": _QUEUE,
    r"^api/.*/values": "by: routing_key",
    r"search|find|find/suggestions|matches|pick|vhosts|names": "q: classif",
    r"^(api|rabbitmq)/.*": "",
    r"^charts(/csv|/points)?": f's: "ready:queue:$brokers:{VHOST}:{QUEUE}", top: "3:ready:max:queue:$brokers"',
    r"/node|/restart-check": f'name: "{NODE}", node: "{NODE}"',
    r"/exchange(/live)?": f"vhost: {VHOST}, name: {EXCHANGE}",
    r"/connection": "id: $connection",
    r"/policy": f"vhost: {VHOST}, name: classified-policy",
    r"/access/(user|suggestion|close)": f"vhost: {VHOST}, name: {USER}, user: {USER}",
    r"/findings/accept": "$finding_fields",
    r"/access/vhost": f"name: {VHOST}",
    r"/entries/\*": "decision: remove",
    r"/group(/note)?|/edit|/erase|/reveal": f"{_QUEUE}, group: $failure-groups, digest: $digest",
    r"": _QUEUE,
}
CHANGES = [one for requests in ACTIONS.values() for one in requests]
# The stored message's body, also in base64, and its exception, routing key and ID.
CONTENT = re.compile(r"classified (body|failure)|Y2xhc3NpZmllZCBib2R5|classified-(key|id)")
HIDDEN = (VHOST, "classified", str(COUNT), f"{COUNT:,}")


def list_reads() -> list[Request]:
    """Return a request with real parameters for every route that accepts GET."""
    requests = []
    for path in (path for method, path in ROUTES if method == "GET" and path not in WITHOUT_DATA):
        query = next(query for pattern, query in QUERIES.items() if re.search(f"(?:{pattern})$", path))
        requests.append(Request("GET", path, f"{{{query}}}"))
    return requests


def find_leaks(site: Site, member: Member, requests: list[Request], hidden: tuple[str, ...]) -> list[str]:
    leaks = []
    for request in requests:
        response = site.send(member, request)
        # A response may repeat the names in its request.
        sent = unquote_plus(response.sent)
        echoed = set(re.findall(rf"classified-\w+|{VHOST}|shop|{site.values['url']}", sent))
        text = re.sub("|".join(echoed), "", response.text) if echoed else response.text
        found = [
            text[max(0, at - 60) : at + 60] for one in (*hidden, site.values["url"]) if (at := text.find(one)) >= 0
        ]
        if found or response.status == 500:
            leaks.append(f"{request.method} {response.sent}: {response.status} {found}")
    return leaks


def test_administrator_finds_data_behind_every_url(site: Site) -> None:
    """test_action_permissions.py does the same for the other methods."""
    failed = []
    for request in list_reads():
        status, text, sent, _ = site.send(site.administrator, request)
        # A page responds with 422 to show an incomplete form. The API does if the query above is wrong.
        if status in {403, 404, 500} or (status == 422 and request.path.startswith("api/")):
            failed.append(f"{status} {sent} {text[-200:]}")
    assert not failed, "\n".join(failed)


@pytest.mark.parametrize("kind", ["reads", pytest.param("changes", marks=pytest.mark.slow)])
def test_administrator_of_another_vhost_sees_no_hidden_data(site: Site, kind: str) -> None:
    member = site.add_member((Role.ADMINISTRATOR, "mine", set(Permission)))
    # A list that refuses a hidden vhost can still leak when it is unfiltered.
    reads = list_reads() + [one._replace(data="") for one in list_reads() if VHOST in one.data]
    leaks = find_leaks(site, member, reads if kind == "reads" else CHANGES, HIDDEN)
    assert not leaks, "\n".join(leaks)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["reads", "changes"])
def test_member_of_another_team_sees_no_messages(site: Site, kind: str) -> None:
    member = site.add_team_member(owns_queue=False)
    reads = list_reads() + [one._replace(data="") for one in list_reads() if VHOST in one.data]
    # A stored message must not open through the name of the member's own queue.
    own = "name: neighbor, queue: neighbor, letter: $inbox, archived: $inbox, undo_of: $replays, last: $copy"
    requests = reads if kind == "reads" else CHANGES
    requests = requests + [
        one._replace(data=f"{one.data[:-1].rstrip(', ')}, {own}}}") for one in requests if QUEUE in one.data
    ]
    leaks = [
        f"{request.method} {response.sent}: {response.status}"
        for request in requests
        if (response := site.send(member, request)).status == 500 or CONTENT.search(response.text)
    ]
    assert not leaks, "\n".join(leaks)


def test_live_updates_show_no_messages_of_another_team(site: Site) -> None:
    rights = load_rights(site.add_team_member(owns_queue=False).user)
    ids = {"broker": site.values["brokers"], "replay": site.values["replays"], "key": site.values["problems"]}
    views, refused = [], set()
    for name, topic in TOPICS.items():
        try:
            views.append(topic.view(rights, ids | {"vhost": VHOST, "name": QUEUE}, dt.UTC, now_ms()))
        except SubscriptionRefused:
            refused.add(name)
    assert refused == {"list"}, "Only this topic needs a parameter that it didn't get."
    assert not CONTENT.search(repr(views))


@pytest.mark.slow
def test_team_member_reads_own_messages_wherever_an_operator_does(site: Site) -> None:
    operator = site.add_member((Role.OPERATOR, "", set(Permission)))
    pages = [request for request in list_reads() if CONTENT.search(site.send(operator, request).text)]
    member = site.add_team_member(owns_queue=True)
    assert len(pages) > 10
    assert [request.path for request in pages if not CONTENT.search(site.send(member, request).text)] == []


@pytest.mark.slow
def test_member_without_a_role_does_not_see_the_broker(site: Site) -> None:
    leaks = find_leaks(site, site.add_member(), list_reads() + CHANGES, (*HIDDEN, "shop"))
    assert not leaks, "\n".join(leaks)


@pytest.mark.slow
@pytest.mark.usefixtures("site")
def test_every_url_requires_sign_in() -> None:
    assert "brokers/1/queue/points" in ADDRESSES
    client = Client()
    for method, path in ROUTES:
        if (address := path.replace("*", "1")) not in OPEN:
            response = client.generic(method, f"/{address}")
            assert response.status_code == 401 or response["Location"].startswith("/account/sign-in"), (method, path)

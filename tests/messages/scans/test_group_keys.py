"""Which messages a failure group's key selects."""

import pytest

from brokers.messages.jobs.archive import archiving
from brokers.messages.ledger.spec import MessageSelection, Target
from brokers.messages.models import ArchivedMessage
from tests.brokers.messages.test_messages_api import call, shop
from tests.support.messages.archive import find_ids
from tests.support.messages.dead_letters import enqueue_replay, run_job_inline
from tests.support.messages.scans import scan_queue

__all__ = ["call", "shop"]

OTHER_KEY = "0" * 32
TIMEOUT, REFUSED = b'{"error": "Timeout"}', b'{"error": "Refused"}'


@pytest.mark.slow
def test_archived_message_is_selected_only_by_its_current_key(here, vhost, shop, call):
    shop.dead_letter([TIMEOUT, REFUSED])
    key = scan_queue(here, vhost).groups.order_by("number")[0].group.key
    assert call("GET", f"/queues/VHOST/dead/failure-groups/{OTHER_KEY}")[0] == 404
    archiving.archive_messages(here, vhost, "dead", 100, "ada")
    ArchivedMessage.objects.filter(pk__in=find_ids(TIMEOUT)).update(group_key=OTHER_KEY)
    for requested, ids in ((key, list(find_ids(TIMEOUT))), (OTHER_KEY, [])):
        items = call("GET", f"/inbox?vhost=VHOST&queue=dead&group={requested}")[1]["items"]
        assert [item["id"] for item in items] == ids

    select, target = MessageSelection(groups=(key,)), Target("queue", queue="work")
    run_job_inline(enqueue_replay(here, vhost, select=select, target=target, from_archive=True))
    assert shop.bodies("work") == [TIMEOUT]

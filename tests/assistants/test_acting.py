"""Tools that change something: a token's switch, a first call that only says what would happen, and its code."""

import re

import pytest

from dashboard.accounts.audit import Via
from dashboard.accounts.models import AuditEntry, Power, Role
from dashboard.accounts.rights import Rights, Scope
from dashboard.assistants.acting_tools import purge_queue, replay_messages
from dashboard.assistants.caller import CALLER, Caller, NoAnswerError
from tests.support.letters import Shop, watched

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.timeout(200)]


def ask_as(role, *powers, may_act=True):
    rights = Rights(username="ada", scopes=frozenset({Scope(role, powers=frozenset(powers))}))
    CALLER.set(Caller(rights, "", "http://warren", "warren", may_act=may_act))


def code(said):
    return re.search(r"confirm=([\w-]+)", said)[1]


def test_a_purge_is_said_first_and_deletes_no_more_than_it_said(any_broker, vhost):
    row = watched(any_broker, "shop-of-purges")
    with any_broker.connect(vhost) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("old", durable=True)
        publish = lambda: channel.basic_publish("", "old", b"x")  # noqa: E731
        ready = lambda: channel.queue_declare("old", passive=True).method.message_count  # noqa: E731
        publish()
        where = (row.name, vhost, "old")
        for asked, sentence in (
            ((Role.ADMINISTRATOR,), "is read-only"),
            ((Role.OPERATOR, Power.LOOK), "Purge messages|Purging messages"),
        ):
            ask_as(*asked, may_act=sentence != "is read-only")
            with pytest.raises(NoAnswerError, match=sentence):
                purge_queue(*where)
        ask_as(Role.OPERATOR, Power.PURGE)
        said = purge_queue(*where)
        assert "Up to 1 message will be deleted on shop-of-purges." in said
        with pytest.raises(NoAnswerError, match="expired or was already used"):
            purge_queue(*where, confirm="1-000000000000")
        publish()
        with pytest.raises(NoAnswerError, match="would now lose 2 messages, but only 1 was confirmed"):
            purge_queue(*where, confirm=code(said))
        assert ready() == 2
        used = code(purge_queue(*where))
        purge_queue(*where, confirm=used)
        assert ready() == 0
        publish()
        with pytest.raises(NoAnswerError, match="already used"):
            purge_queue(*where, confirm=used)
        assert ready() == 1
    entry = AuditEntry.objects.get(action="queue.purge", outcome="done")
    assert (entry.who, entry.via, entry.subject) == ("ada", Via.API, "old")


def test_a_replay_is_tried_out_first(any_broker, vhost):
    row = watched(any_broker, "shop-of-replays")
    shop = Shop(any_broker, vhost)
    shop.die([b"a", b"b", b"c"])
    ask_as(Role.ADMINISTRATOR)
    where = (row.name, vhost, "dead")
    said = replay_messages(*where)
    assert "3 would go to work" in said
    assert "Replay" in replay_messages(*where, confirm=code(said))
    assert AuditEntry.objects.filter(action="letters.replay").count() == 1

"""Tests for chart lists that follow a pattern, a team or a ranking."""

import datetime as dt
import threading
from urllib.parse import parse_qs, urlsplit

import numpy as np
import pytest

from brokers.core import by_broker, clock
from brokers.metrics import rolling_ranking
from brokers.metrics.read import read_ranking_values
from brokers.metrics.series import snapshots
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import BrokerObject
from brokers.teams.models import Team
from dashboard.accounts.rights import Rights, Role, Scope
from dashboard.charts.plots.chart_url import parse_chart_url
from dashboard.charts.queries.list_candidates import _catalogs
from dashboard.charts.queries.page import build_chart_card, build_chart_page, read_live_points
from dashboard.charts.queries.visible_url import restrict_chart_url
from tests.support.builders import SnapshotObject, append_snapshot, make_broker
from tests.support.waiting import scale_timeout, wait_until

pytestmark = pytest.mark.django_db
EVERYTHING = Rights(scopes=frozenset({Scope(Role.VIEWER)}))
START_MS = clock.now_ms() // 600_000 * 600_000 - 1_200_000


def poll(broker, second, depths):
    """Store a poll. `depths` is keyed by `vhost/queue`."""
    queues = [
        SnapshotObject(*name.split("/"), {"ready": ready}, {"type": "stream" if "stream" in name else "classic"})
        for name, ready in depths.items()
    ]
    vhosts = [
        SnapshotObject("", vhost, {"ready": sum(one.figures["ready"] for one in queues if one.vhost == vhost)})
        for vhost in sorted({one.vhost for one in queues})
    ]
    tables = {Kind.QUEUE: queues, Kind.VHOST: vhosts}
    append_snapshot(broker, tables, whole={"ready": sum(depths.values())}, at_ms=START_MS + second * 1000)


def build(*tops, rights=EVERYTHING, **params):
    return build_chart_page(
        rights, parse_chart_url({"top": tops, **params}), dt.UTC, START_MS + 600_000, key="p1", with_marks=False
    )


def list_names(*tops, **options):
    return [line.name for line in build(*tops, **options).lines]


def limit_to_vhost(vhost, *brokers):
    return Rights(scopes=frozenset(Scope(Role.VIEWER, broker.pk, vhost) for broker in brokers))


def test_list_follows_new_and_deleted_queues():
    broker, top = make_broker("eu"), "10:ready:max:queue:*:name=pay.*"
    poll(broker, 0, {"a/other": 1})
    empty = build(top)
    assert (empty.empty_note, empty.problems) == ("No queues match. New matches appear automatically.", ())
    poll(broker, 5, {"a/other": 1, "a/pay.in": 2, "a/pay.out": 1})
    assert list_names(top) == ["pay.in", "pay.out"]
    assert build(top).content_hash != empty.content_hash
    poll(broker, 10, {"a/pay.out": 1})
    BrokerObject.objects.filter(name="pay.in").update(gone_ms=START_MS + 10_000)
    assert list_names(top) == ["pay.out"]
    assert list_names(top, **{"from": [str(START_MS)], "to": [str(START_MS + 60_000)]}) == ["pay.in", "pay.out"]
    assert [one.name for catalog in _catalogs[broker.pk].values() for one in catalog.objects] == ["pay.out"]
    append_snapshot(broker, {}, whole={"ready": 1}, at_ms=START_MS + 15_000, complete=False)
    assert list_names(top) == ["pay.out"]


def test_ranking_changes_only_at_intervals_and_lines_keep_their_keys(viewer):
    broker, top = make_broker("eu"), "2:ready:last:queue:*"
    for second in (25, 30):
        poll(broker, second, {"a/x": 3, "a/y": 2, "a/z": 1})
    first = build(top)
    poll(broker, 35, {"a/x": 3, "a/y": 4, "a/z": 9, "a/temporary": 0})
    # Another process has no cache, and must agree.
    by_broker.clear_broker_caches()
    assert build(top).content_hash == first.content_hash
    assert build(top).cells["p1.count"].text == "2 of 4 queues"
    poll(broker, 60, {"a/x": 3, "a/y": 4, "a/z": 9})
    assert list_names(top) == ["z", "y"]
    x, y = (line.key for line in first.lines)
    assert np.nanmax(read_live_points(build(top))["p1"].columns[y]) == 4
    values = viewer.get(f"{build_chart_card(first, 'UTC').points_url}&range=24h").json()["charts"]["p1"]["values"]
    assert set(values[x]) - {None} == {3}


def test_split_range_ranks_like_the_whole_range():
    broker, random = make_broker("eu"), np.random.default_rng(1)
    for second in range(0, 420, 30):
        poll(broker, second, {f"a/{name}": int(random.integers(1000)) for name in "xyz"})
    periods = rolling_ranking.split_rolling_range(3_600_000, START_MS + 425_000)
    assert [(end - start + 1) // 1000 for start, end in periods] == [600] * 6 + [120] * 3 + [30] * 2
    for by in ("mean", "max", "min", "last"):
        # The newer snapshots are cached, and the older ones are not.
        snapshots.clear_table_cache()
        read_ranking_values(broker.pk, Kind.QUEUE, "ready", *periods[-1], by=by)
        _, whole = read_ranking_values(broker.pk, Kind.QUEUE, "ready", START_MS, START_MS + 419_999, by=by)
        ranking = rolling_ranking.Ranking(broker.pk, Kind.QUEUE, "ready", by)
        ranking.update(periods)
        assert ranking.values[1] == pytest.approx(whole), by


def test_large_broker_shows_current_leaders_until_it_is_ranked(monkeypatch, caplog):
    broker, top, may_read = make_broker("eu"), "1:ready:max:queue:*", threading.Event()
    poll(broker, 0, {"a/earlier": 9, "a/now": 1})
    poll(broker, 30, {"a/earlier": 0, "a/now": 1})
    history = read_ranking_values(broker.pk, Kind.QUEUE, "ready", START_MS, START_MS + 1, by="max")
    errors = [OSError("disk")]

    def read_slowly(*_, **__):
        may_read.wait(scale_timeout(30))
        if errors:
            raise errors.pop()
        return history

    monkeypatch.setattr(rolling_ranking, "read_ranking_values", read_slowly)
    monkeypatch.setattr("dashboard.charts.queries.top_lists._MOST_RANKED_AT_ONCE", 1)
    assert (list_names(top), build(top).count_note) == (["now"], "1 of 2 queues by current value (ranking…)")
    may_read.set()
    wait_until(lambda: list_names(top) == ["earlier"], 30, "the ranking is retried and finishes")
    assert "Could not rank by ready" in caplog.text
    assert build(top).count_note == "1 of 2 queues"


def test_streams_and_own_queues_need_a_pattern():
    poll(make_broker("eu"), 0, {"a/stream": 9, "a/warren.usage.a": 8, "a/orders": 1})
    assert list_names("5:ready:max:queue:*") == ["orders"]
    assert list_names("5:ready:max:queue:*:name=*") == ["stream", "warren.usage.a", "orders"]
    assert "stream" in list_names("5:publish_rate:max:queue:*")


def test_lag_list_skips_dead_letter_queues():
    dead = SnapshotObject(
        "a", "orders.dlq", {"time_lag": 900}, {"dead_letters_of": ["orders"], "dead_letter_sources": 1}
    )
    append_snapshot(
        make_broker("eu"), {Kind.QUEUE: [dead, SnapshotObject("a", "orders", {"time_lag": 1})]}, at_ms=START_MS
    )
    assert list_names("5:time_lag:max:queue:*") == ["orders"]


def test_team_list_follows_ownership():
    poll(make_broker("eu"), 0, {"a/pay": 2, "b/pay": 1, "a/orders": 3})
    team = Team.objects.create(name="Payments", queues=[{"broker": "", "vhost": "", "name": "pay*"}])
    top = f"5:ready:max:queue:*:team={team.pk}"
    assert list_names(top) == ["pay · a", "pay · b"]
    team.delete()
    assert list_names(top) == []


def test_lists_share_a_chart_evenly():
    poll(make_broker("eu"), 0, {f"a/q{number}": number for number in range(12)})
    chart = build("10:ready:max:queue:*", "10:unacked:max:queue:*")
    assert (len(chart.lines), chart.count_note, chart.problems) == (10, "5 of 12 queues", ())


def test_hidden_vhosts_affect_neither_ranks_nor_counts():
    eu, us = make_broker("eu"), make_broker("us")
    for second in (0, 30):
        poll(eu, second, {"mine/x": 1, "theirs/secret": 100})
        poll(us, second, {"mine/y": 2})
    rights = limit_to_vhost("mine", eu, us)
    assert list_names("1:ready:max:queue:*", "1:ready:max:broker:*") == ["secret", "eu"]
    assert list_names("1:ready:max:queue:*", "1:ready:max:broker:*", rights=rights) == ["y", "us, sum over 1 vhost"]
    assert build("1:ready:max:queue:*", rights=rights).count_note == "1 of 2 queues"


def test_saved_chart_is_reduced_to_visible_names():
    broker = make_broker("eu")
    poll(broker, 0, {"mine/x": 1, "theirs/secret": 100})

    def is_kept(name, value):
        address = parse_chart_url({name: [value.replace("ID", str(broker.pk))]})
        assert restrict_chart_url(EVERYTHING, address, START_MS) == address
        reduced = restrict_chart_url(limit_to_vhost("mine", broker), address, START_MS)
        assert not reduced.problems
        return bool(reduced.params)

    for series in ("ready:queue:ID:mine:x", "ready:broker:ID::"):
        assert is_kept("s", series), series
    for series in ("ready:queue:ID:theirs:secret", "ready:vhost:ID:theirs:", "memory_used:node:ID::host", "secret"):
        assert not is_kept("s", series), series
    for scope in ("*", "*:mine", "*:name=x*", "ID:mine:name=later*"):
        assert is_kept("top", f"5:ready:max:queue:{scope}"), scope
    for scope in ("*:theirs", "ID:theirs", "*:name=secret*", "ID:name=secret*", "*:team=1", "ID0"):
        assert not is_kept("top", f"5:ready:max:queue:{scope}"), scope


def test_list_form_edits_a_list_and_keeps_invalid_input(viewer):
    poll(make_broker("eu"), 0, {"a/x": 1})
    form = {"top_of": "queue:*", "top_n": "3", "top_measure": "ready", "top_by": "max", "include": "^pay"}
    saved = viewer.get("/charts", {"top": "5:ready:max:queue:*", "list": "0", "panel": "7.3", **form})
    query = parse_qs(urlsplit(saved.url).query)
    assert query == {"top": ["3:ready:max:queue:*:name=%5Epay"], "panel": ["7.3"]}
    assert "Patterns are globs" in viewer.get("/charts", {"top": query["top"]}).text
    for change, error in (
        ({"top_of": "node:*"}, "Ready is not available for nodes."),
        ({"top_n": "50"}, "1 to 10 series"),
        ({"top_team": "99"}, "This team doesn’t exist"),
        ({"top": [f"{number}:ready:max:queue:*" for number in "123"]}, "at most 3 lists"),
    ):
        page = viewer.get("/charts", form | change).text
        assert error in page
        assert 'value="^pay"' in page


def test_picker_lists_the_charted_vhost_first(viewer):
    poll(make_broker("eu"), 0, {**{f"a/q{number}": 0 for number in range(12)}, "z/q.last": 0})
    for search, first in (("", ["eu", "z", "q.last"]), ("q", ["q.last", "q0", "q1"])):
        picked = viewer.get("/charts/pick", {"top": "5:ready:max:queue:*:z", "q": search}).context["picked"]
        assert [pick.word for pick in picked.picks[:3]] == first


def test_lowest_first_is_separate_from_ranking_by_minimum(viewer):
    poll(make_broker("eu"), 0, {"a/x": 3, "a/y": 2, "a/z": 1})
    lowest = "2:ready:min:queue:*:order=lowest:skip=dlq"
    assert (list_names("2:ready:min:queue:*"), list_names(lowest)) == (["x", "y"], ["z", "y"])
    assert build("2:ready:min:queue:*:order=up").problems == ("A list’s order must be highest or lowest.",)
    form = {"top_of": "queue:*", "top_n": "2", "top_measure": "ready", "top_by": "min"}
    response = viewer.get("/charts", form | {"top_lowest": "on", "top_skip_dlq": "on"})
    assert parse_qs(urlsplit(response.url).query)["top"] == [lowest]

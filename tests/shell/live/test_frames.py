"""Tests that a browser always converges on the newest view, whatever it acknowledges or misses."""

import json
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from dashboard.core.cells import Cell, ChartPoints, View
from dashboard.shell.live import frames
from dashboard.shell.live.messages import MOST_SUBSCRIPTIONS
from dashboard.shell.live.subscriptions import Subscriptions
from tests.shell.live.client import ClientView
from tests.support.examples import scale_examples

keys = st.sampled_from(["b.1.ready", "b.1.state", "q.1.7.ready", "q.1.8.ready", "page.summary"])
cells = st.builds(
    Cell,
    text=st.sampled_from(["0", "1", "—", "<b>"]),
    zero=st.booleans(),
    share=st.none() | st.sampled_from([0.0, 0.5]),
    since_ms=st.none() | st.integers(0, 3),
)
value = st.none() | st.sampled_from([0.0, 1.0, 2.5])


@st.composite
def charts(draw: st.DrawFn) -> ChartPoints:
    times = sorted(draw(st.sets(st.integers(0, 12), max_size=8)))
    names = draw(st.sampled_from([("ready",), ("ready", "unacked")]))
    column = st.lists(value, min_size=len(times), max_size=len(times))
    return ChartPoints(times, {name: draw(column) for name in names})


views = st.builds(
    View,
    cells=st.dictionaries(keys, cells, max_size=5),
    order=st.none() | st.lists(st.sampled_from("abcd"), unique=True),
    charts=st.dictionaries(st.sampled_from(["depth", "rates"]), charts(), max_size=2),
    at_ms=st.integers(0, 5),
    shape=st.sampled_from(["", "s1", "s2"]),
)


def round_trip_json(frame: frames.Frame) -> dict[str, Any]:
    sent: dict[str, Any] = json.loads(msgspec.json.encode(frame))
    return sent


def apply_full_state(view: View) -> ClientView:
    return ClientView().after(round_trip_json(frames.build_full_state_frame("page", 1, view, 0)))


def drop_empty_charts(shown: ClientView) -> ClientView:
    """Drop charts without points, which are equivalent to removed charts."""
    shown.charts = {key: points for key, points in shown.charts.items() if points["times"]}
    return shown


@given(views, views)
def test_applying_a_diff_reproduces_the_new_state(before: View, after: View) -> None:
    frame = frames.build_incremental_frame("page", 2, before, after, 0)
    if frame is None:
        assert before == after
        return
    assert drop_empty_charts(apply_full_state(before).after(round_trip_json(frame))) == drop_empty_charts(
        apply_full_state(after)
    )


@given(views, views)
def test_diff_frame_omits_unchanged_values(before: View, after: View) -> None:
    frame = frames.build_incremental_frame("page", 2, before, after, 0) or {}
    assert all(before.cells.get(key) != cell for key, cell in frame.get("cells", {}).items())


@given(st.lists(value, min_size=2, max_size=40), st.integers(0, 5), st.integers(1, 5))
def test_diff_frame_contains_only_new_chart_points(values: list[float | None], dropped: int, added: int) -> None:
    times = list(range(len(values)))
    dropped = min(dropped, len(values) - 1)
    before = View({}, charts={"depth": ChartPoints(times, {"ready": values})})
    later = ChartPoints(
        times[dropped:] + list(range(len(values), len(values) + added)), {"ready": values[dropped:] + [7.0] * added}
    )
    frame = frames.build_incremental_frame("page", 2, before, View({}, charts={"depth": later}), 0)
    assert frame is not None
    sent = frame["charts"]["depth"]
    assert (sent.full, len(sent.times), sent.start) == (False, added, dropped)


steps = st.lists(
    st.one_of(
        st.tuples(st.just("news"), views),
        st.tuples(st.sampled_from(["deliver", "ack", "hide", "show", "subscribe"]), st.none()),
    ),
    max_size=30,
)


class Browser:
    """A simulated browser and server with one subscription and a buffer of undelivered frames."""

    def __init__(self, first: View) -> None:
        self.newest = first
        self.server = Subscriptions()
        self.shown = ClientView()
        self.pipe: list[dict[str, Any]] = []
        self.unacked: list[int] = []
        self.frames = 0
        self.subscribe()

    def subscribe(self) -> None:
        assert self.server.subscribe("page", "any", {}, None)

    def send(self) -> None:
        while (one := self.server.get_next_subscription_to_update()) is not None:
            one.due = False
            frame = self.server.build_next_frame(one, self.newest, 0)
            if frame is not None:
                self.frames += 1
                self.pipe.append(round_trip_json(frame))

    def deliver(self) -> None:
        for frame in self.pipe:
            self.shown = self.shown.after(frame)
            self.unacked.append(frame["seq"])
        self.pipe.clear()

    def ack(self) -> None:
        for seq in self.unacked:
            self.server.record_ack(seq)
        self.unacked.clear()

    def do(self, step: str, view: View | None) -> None:
        if view is not None:
            self.newest = view
            self.server.schedule_updates(None)
        else:
            steps = {"subscribe": self.subscribe, "hide": self.server.pause_updates, "show": self.server.resume_updates}
            (steps | {"deliver": self.deliver, "ack": self.ack})[step]()


@pytest.mark.slow
@settings(max_examples=scale_examples(200), deadline=None)
@given(views, steps)
def test_browser_eventually_shows_the_newest_data(first: View, taken: list[tuple[str, Any]]) -> None:
    browser = Browser(first)
    for step, view in taken:
        browser.do(step, view)
        was_hidden, before = browser.server.hidden, browser.frames
        browser.send()
        assert not (was_hidden and browser.frames > before), "a frame was sent while hidden"
    browser.server.resume_updates()
    browser.send()
    browser.deliver()
    browser.ack()
    browser.send()
    browser.deliver()
    assert drop_empty_charts(browser.shown) == drop_empty_charts(apply_full_state(browser.newest))


@pytest.mark.slow
@given(st.lists(views, min_size=1, max_size=8))
def test_frames_do_not_pile_up_without_acks(coming: list[View]) -> None:
    browser = Browser(View({}))
    browser.send()
    for view in coming:
        browser.do("news", view)
        browser.send()
    assert browser.frames == 1
    browser.deliver()
    browser.ack()
    browser.send()
    assert browser.frames <= 2
    browser.deliver()
    assert drop_empty_charts(browser.shown) == drop_empty_charts(apply_full_state(coming[-1]))


def test_busy_subscription_does_not_starve_others() -> None:
    server = Subscriptions()
    for name in ("a", "b"):
        server.subscribe(name, "any", {}, None)
    served = []
    for count in range(4):
        one = server.get_next_subscription_to_update()
        assert one is not None
        served.append(one.sub)
        one.due = False
        frame = server.build_next_frame(one, View({"x": Cell(text=str(count))}), 0)
        assert frame is not None
        server.record_ack(frame["seq"])
        server.schedule_updates(None)
    assert served == ["a", "b", "a", "b"]


def test_update_wakes_only_subscribers_of_that_broker() -> None:
    server = Subscriptions()
    server.subscribe("one", "broker", {}, frozenset({1}))
    server.subscribe("two", "broker", {}, frozenset({2}))
    server.subscribe("all", "fleet", {}, None)
    while (one := server.get_next_subscription_to_update()) is not None:
        one.due = False
    server.schedule_updates(frozenset({2}))
    due = set()
    while (one := server.get_next_subscription_to_update()) is not None:
        one.due = False
        due.add(one.sub)
    assert due == {"two", "all"}


def test_number_of_subscriptions_is_limited() -> None:
    server = Subscriptions()
    for number in range(MOST_SUBSCRIPTIONS):
        assert server.subscribe(str(number), "any", {}, None)
    assert not server.subscribe("one more", "any", {}, None)
    assert server.subscribe("0", "another", {}, None)
    assert len(server._by_name) == MOST_SUBSCRIPTIONS

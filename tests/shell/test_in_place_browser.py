"""Browser tests for opening pages in place."""

import re
import secrets
import shutil

import pytest
from playwright.sync_api import expect

from tests.support.builders import PASSWORD
from tests.support.waiting import wait_until
from tests.support.warren.browser import sign_in_page

pytestmark = pytest.mark.browser

DEPTHS = {"alpha": 3, "omega": 7}
CHARTED_DEPTHS = """() => document.querySelector("[data-chart=waiting]").data.find(({ name }) => name === "ready").y"""


@pytest.fixture
def server(shop_dashboard):
    return shop_dashboard


@pytest.fixture
def tab(page, server):
    sign_in_page(page, server)
    load(page, f"{server.url}/brokers/1/queues")
    return page


@pytest.fixture
def queue_list(tab, server, amqp, vhost):
    channel = amqp.channel()
    for name, depth in DEPTHS.items():
        channel.queue_declare(name, durable=True)
        for _ in range(depth):
            channel.basic_publish("", name, b"x")
    url = f"{server.url}/brokers/1/queues?vhost={vhost}"
    wait_until(lambda: "omega" in tab.request.get(f"{url}&backlog=1").text(), 90, "Warren knows the queues")
    load(tab, url)
    return url


def load(page, url):
    page.goto(url)
    page.evaluate("window.isSameDocument = true")


def stayed(page):
    return page.evaluate("window.isSameDocument === true")


def open_section(page, name, **options):
    page.locator(".side").get_by_role("link", name=name).click(**options)


def find_queue(page, name):
    return page.locator("tbody").get_by_role("link", name=name, exact=True)


def open_queue(page, name):
    find_queue(page, name).click()
    expect(page.locator("[data-chart=waiting].js-plotly-plot")).to_be_visible()


def test_queue_opens_in_place_and_back_restores_the_list(tab, queue_list):
    tab.set_viewport_size({"width": 1280, "height": 260})
    tab.locator("#queues-name").fill("omega")
    expect(find_queue(tab, "alpha")).to_have_count(0)
    find_queue(tab, "omega").focus()
    scrolled = tab.evaluate("scrollY")
    assert scrolled > 0
    sockets = []
    tab.on("websocket", lambda socket: sockets.append(socket.url))

    find_queue(tab, "omega").press("Enter")
    expect(tab).to_have_title("omega · Warren")
    expect(tab.locator("#main")).to_be_focused()
    expect(tab.locator("#live-state")).to_have_text("Live")
    assert tab.evaluate("scrollY") == 0

    tab.go_back()
    expect(find_queue(tab, "omega")).to_be_focused()
    expect(tab.locator("#queues-name")).to_have_value("omega")
    wait_until(lambda: tab.evaluate("scrollY") == scrolled, 10, "the scroll position is restored")
    tab.go_back()
    expect(find_queue(tab, "alpha")).to_be_attached()
    with tab.context.expect_page() as opened:
        find_queue(tab, "alpha").click(modifiers=["Control"])
    expect(opened.value).to_have_title("alpha · Warren")
    assert (tab.url, sockets, stayed(tab)) == (queue_list, [], True)


@pytest.mark.slow
def test_late_frames_and_responses_do_not_reach_the_next_queue(tab, queue_list):
    frames, requests = [], []

    def hold_frames(socket):
        socket.connect_to_server().on_message(lambda frame: frames.append((socket, frame)))

    tab.route_web_socket(re.compile("/ws/live"), hold_frames)
    tab.route(re.compile("/queue/(asked|points)"), lambda route: requests.append((route, route.fetch())))
    load(tab, queue_list)
    # With frames and requests held back, the points can only come from the page itself.
    open_queue(tab, "omega")
    wait_until(lambda: tab.title() and any('"waiting"' in frame for _, frame in frames), 30, "a frame has points")
    late_frames, late_requests = frames[:], requests[:]
    tab.go_back()
    open_queue(tab, "alpha")
    for socket, frame in late_frames:
        socket.send(frame)
    for route, response in late_requests:
        route.fulfill(response=response)
    tab.wait_for_timeout(1000)
    assert max(filter(None, tab.evaluate(CHARTED_DEPTHS))) == DEPTHS["alpha"]
    assert "omega" not in tab.content()
    tab.unroute_all(behavior="ignoreErrors")


@pytest.mark.slow
def test_back_restores_a_table_that_scrolls_by_itself(tab, queue_list, amqp):
    for number in range(40):
        amqp.channel().queue_declare(f"filler-{number}", durable=True)
    wait_until(lambda: "filler-39" in tab.request.get(queue_list).text(), 60, "Warren knows the queues")
    load(tab, f"{queue_list}&sort=name")
    expect(find_queue(tab, "omega")).not_to_be_in_viewport()
    open_queue(tab, "omega")
    tab.go_back()
    expect(find_queue(tab, "omega")).to_be_in_viewport()


@pytest.mark.slow
def test_setup_buttons_keep_the_focus(tab, server):
    load(tab, f"{server.url}/settings/setup")
    for pressed, shown in (("Skip", "Reopen"), ("Reopen", "Skip")):
        tab.get_by_role("button", name=f"{pressed} Backups").press("Enter")
        expect(tab.get_by_role("button", name=f"{shown} Backups")).to_be_focused()


@pytest.mark.slow
def test_panel_is_not_saved_without_its_typed_threshold(tab, server):
    load(tab, f"{server.url}/charts?sum=ready:broker:*&tab=display")
    tab.fill("[name=warning_at]", "100")
    add = tab.locator('#main a[href*="add-panel"]').first
    add.click()
    expect(tab.locator(".toast")).to_have_text("Apply your display settings first.")
    tab.keyboard.press("Enter")
    expect(add).to_have_attribute("href", re.compile("warning=100"))
    add.click()
    expect(tab.locator("#dialog")).to_be_visible()


@pytest.mark.slow
def test_last_click_wins(tab):
    held = []
    tab.route("**/exchanges", lambda route: held.append((route, route.fetch())))
    open_section(tab, "Exchanges", no_wait_after=True)
    wait_until(lambda: tab.title() and held, 30, "the first page was requested")
    open_section(tab, "Connections")
    route, response = held[0]
    route.fulfill(response=response)
    expect(tab.locator("#live-state")).to_have_text("Live")
    expect(tab.locator("h1")).to_contain_text("Connections")
    assert tab.url.endswith("/connections")


@pytest.mark.slow
def test_pages_have_the_same_styles_as_after_a_full_load(tab):
    list_sheets = "[...document.styleSheets].map((sheet) => [sheet.href, sheet.media.mediaText])"
    fresh = tab.context.new_page()
    for link in tab.locator(".side a.nav__a").all():
        link.click()
        fresh.goto(tab.url)
        assert tab.evaluate(list_sheets) == fresh.evaluate(list_sheets), tab.url
    assert stayed(tab)


@pytest.mark.slow
def test_back_restores_an_edited_form(tab):
    open_section(tab, "Settings")
    tab.locator(".tabs").get_by_role("link", name="Brokers").click()
    tab.locator('#main a[href$="/settings/brokers/1"]').first.click()
    # Browsers never restore a field that disables autocomplete.
    checkbox = tab.locator("#main [type=checkbox]:visible").first
    wanted = not checkbox.is_checked()
    checkbox.set_checked(wanted)
    open_section(tab, "Queues")
    expect(tab.locator("h1")).to_contain_text("Queues")
    tab.go_back()
    expect(checkbox).to_be_checked(checked=wanted)


@pytest.mark.slow
def test_idle_page_loads_plotly_and_hovering_fetches_only_the_queue(tab, queue_list):
    wait_until(lambda: tab.evaluate("Boolean(window.Plotly)"), 30, "Plotly is loaded")
    requested = []
    tab.on("request", lambda request: "warren-navigation" in request.headers and requested.append(request.url))
    for link in tab.locator(".side a").all():
        link.hover()
        tab.wait_for_timeout(120)
    with tab.expect_request(re.compile("name=alpha")):
        find_queue(tab, "alpha").hover()
    open_queue(tab, "alpha")
    assert requested == [tab.url]


@pytest.mark.slow
@pytest.mark.soak
@pytest.mark.timeout(1200)
def test_200_navigations_keep_one_socket_and_a_level_heap(tab, queue_list):
    sockets = []
    tab.on("websocket", lambda socket: sockets.append(socket.url))
    load(tab, queue_list)
    devtools = tab.context.new_cdp_session(tab)
    sections = ("Overview", "Problems", "Topology", "Access", "Dashboards", "Dead letters", "Alert rules", "Cluster")

    def navigate_40_times():
        for section in sections:
            for name, other in (("omega", "alpha"), ("alpha", "omega")):
                open_queue(tab, name)
                assert max(filter(None, tab.evaluate(CHARTED_DEPTHS))) == DEPTHS[name]
                assert other not in tab.content()
                if name == "omega":
                    tab.go_back()
            open_section(tab, section)
            open_section(tab, "Queues")
        tab.wait_for_timeout(6000)
        for _ in range(2):
            devtools.send("HeapProfiler.collectGarbage")
        return devtools.send("Memory.getDOMCounters") | {"heap": devtools.send("Runtime.getHeapUsage")["usedSize"]}

    # The first round loads each page's code.
    samples = [navigate_40_times() for _ in range(6)]
    print(*samples, sep="\n")  # noqa: T201 - shown with -rP
    assert (len(sockets), stayed(tab)) == (1, True)
    for name in ("heap", "nodes", "jsEventListeners"):
        assert samples[-1][name] < 1.15 * samples[0][name], name


@pytest.mark.slow
def test_expired_session_loads_the_sign_in_page_fully(page, server):
    name = f"member-{secrets.token_hex(4)}"
    server.manage("shell", "-c", f"from tests.support.builders import make_user; make_user({name!r})")
    server.manage("user", "grant", name, "--role=viewer")
    sign_in_page(page, server, name, PASSWORD)
    load(page, f"{server.url}/brokers/1/queues")
    session = f"Session.objects.filter(pk={server.sessions[name]['value']!r})"
    server.manage("shell", "-c", f"{session}.update(expire_date='2020-01-01T00:00Z')")
    open_section(page, "Exchanges")
    page.fill("[name=username]", name)
    assert not stayed(page)
    page.fill("[name=password]", PASSWORD)
    page.click("button[type=submit]")
    expect(page.locator("h1")).to_contain_text("Exchanges")


@pytest.mark.slow
def test_upgrade_loads_the_next_page_fully_and_a_restart_does_not(page, make_dashboard, tmp_path, complaints):
    server = make_dashboard()
    upgraded = tmp_path / "upgraded"
    shutil.copytree(server.root, upgraded, ignore=shutil.ignore_patterns(".*", "var", "tests", "docs"))
    with (upgraded / "static/js/core/page.js").open("a") as script:
        script.write("window.isUpgraded = true;\n")
    sign_in_page(page, server)
    load(page, server.url)
    for root, section in ((server.root, "Dashboards"), (upgraded, "Alert rules")):
        assert stayed(page)
        server.stop()
        server = make_dashboard(server.data_dir, environment=server.environment, root=root)
        open_section(page, section)
        expect(page.locator("h1")).to_contain_text(section)
    wait_until(lambda: page.evaluate("window.isUpgraded"), 30, "the new scripts run")
    assert not stayed(page)
    complaints.found[:] = [one for one in complaints.found if "ERR_CONNECTION_REFUSED" not in one]

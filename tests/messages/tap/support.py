"""Helpers that run taps, and that ask the broker and publishers what happened."""

import subprocess
import sys
import threading
from collections import Counter
from contextlib import contextmanager
from urllib.parse import quote

import pika

from brokers.messages.tap.firehose import TapTarget
from dashboard.accounts.audit import ActionSource, Actor, get_command_line_actor
from dashboard.accounts.rights import load_rights
from dashboard.messages.actions.tap import TapRequest, TapSession
from dashboard.messages.actions.tap_feed import TapFeed
from tests.support.waiting import scale_timeout, wait_until


def declare_orders(channel, **arguments):
    """Declare the queue `work`, bound to the topic exchange `orders` by `order.*`."""
    channel.exchange_declare("orders", "topic", durable=True)
    channel.queue_declare("work", durable=True, arguments=arguments)
    channel.queue_bind("work", "orders", "order.*")
    channel.confirm_delivery()
    return channel


def set_tracing(broker, vhost, *, on=True):
    broker.api("PUT", f"vhosts/{quote(vhost, safe='')}", {"tracing": on})


def set_policy(broker, vhost, definition, *, name="all", pattern=".*", priority=5):
    policy = {"pattern": pattern, "priority": priority, "apply-to": "all", "definition": definition}
    broker.api("PUT", f"policies/{vhost}/{name}", policy)


def list_tap_queues(broker, vhost):
    queues = broker.api("GET", f"queues/{vhost}?disable_stats=true")
    return [queue for queue in queues if queue["name"].startswith("warren.tap.")]


def list_tap_bindings(broker, vhost):
    bindings = [one for one in broker.api("GET", f"bindings/{vhost}") if one["destination"].startswith("warren.tap.")]
    return sorted((one["source"], one["routing_key"]) for one in bindings if one["source"])


def list_leftovers(broker, vhost):
    paths = (f"{kind}/{vhost}?disable_stats=true" for kind in ("queues", "exchanges", "bindings"))
    return [row for path in paths for row in broker.api("GET", path) if "warren.tap." in str(row)]


def publish(channel, exchange, key, body=b"", headers=None):
    """Publish with confirms, and return what the publisher saw."""
    try:
        channel.basic_publish(exchange, key, body, pika.BasicProperties(headers=headers), mandatory=True)
    except pika.exceptions.UnroutableError:
        return "returned"
    except pika.exceptions.NackError:
        return "nacked"
    return "confirmed"


def drain(channel, queue):
    return list(iter(lambda: channel.basic_get(queue, auto_ack=True)[2], None))


def as_member(user):
    return {
        "actor": Actor(load_rights(user), ActionSource.PAGE, user.username),
        "reload_rights": lambda: load_rights(user),
    }


@contextmanager
def watch(here, vhost, name="work", kind="queue", *, actor=None, reload_rights=None, **options):
    """Yield a session that has started or was refused."""
    actor = actor or get_command_line_actor()
    request = TapRequest(here, TapTarget(vhost, kind, name), **options)
    session = TapSession(actor, request, reload_rights or (lambda: actor.rights))
    session.start()
    try:
        wait_until(lambda: session.has_started or session.ended.is_set(), 30, "the tap starts")
        yield session
    finally:
        session.stop()
        assert session.ended.wait(scale_timeout(30))


def read_bodies(session, received, query=""):
    wait_until(lambda: session.buffer.received >= received, 20, "the copies arrive", lambda: session.end_reason)
    feed = TapFeed(session)
    bodies = []
    while len(session.buffer):
        bodies += [content.json for _, content in feed.read(query)]
    return bodies


@contextmanager
def run_tail(server, *arguments, stdout=subprocess.DEVNULL, **environment):
    """Yield a `warren messages tail` process once it is watching."""
    command = [sys.executable, str(server.root / "manage.py"), "messages", "tail", *arguments]
    with subprocess.Popen(
        command, env=server.environment | environment, stdout=stdout, stderr=subprocess.PIPE, text=True
    ) as process:
        try:
            process.preamble = ""
            while not (line := process.stderr.readline()).startswith("Watching"):
                assert line, process.preamble
                process.preamble += line
            yield process
        finally:
            process.kill()


class Publisher:
    """Publishes about 1,000 mandatory messages a second to `orders`, with pika's asynchronous confirms."""

    def __init__(self, amqp_url, vhost):
        self.counts = Counter()
        self._unconfirmed = set()
        self._is_stopping = False
        parameters = pika.URLParameters(amqp_url)
        parameters.virtual_host = vhost
        self._connection = pika.SelectConnection(
            parameters,
            on_open_callback=lambda connection: connection.channel(on_open_callback=self._start),
            on_close_callback=lambda connection, _: connection.ioloop.stop(),
        )
        self._thread = threading.Thread(target=self._connection.ioloop.start, daemon=True)

    def __enter__(self):
        self._thread.start()
        self.wait_for("confirmed")
        return self

    def __exit__(self, *_):
        self._is_stopping = True
        self._thread.join(scale_timeout(60))
        assert not self._unconfirmed

    def wait_for(self, outcome, more=1000):
        goal = self.counts[outcome] + more
        wait_until(lambda: self.counts[outcome] >= goal, 90, f"more are {outcome}", lambda: str(self.counts))

    def _start(self, channel):
        self._channel = channel
        channel.add_on_return_callback(lambda *_: self.counts.update(["returned"]))
        channel.confirm_delivery(self._settle, lambda _: self._publish())

    def _publish(self):
        if self._is_stopping and not self._unconfirmed:
            self._connection.close()
            return
        for _ in range(0 if self._is_stopping else 3):
            self.counts["published"] += 1
            self._unconfirmed.add(self.counts["published"])
            self._channel.basic_publish("orders", "order.new", b"{}", mandatory=True)
        self._connection.ioloop.call_later(0.002, self._publish)

    def _settle(self, frame):
        last = frame.method.delivery_tag
        tags = {tag for tag in self._unconfirmed if tag <= last} if frame.method.multiple else {last}
        self._unconfirmed -= tags
        if isinstance(frame.method, pika.spec.Basic.Ack):
            self.counts["confirmed"] += len(tags)
        else:
            self.counts["nacked"] += len(tags)

"""An oslo.messaging RPC server, its client and a notification listener. The first error declares a new queue."""

import logging
import time

import oslo_messaging as messaging
from oslo_config import cfg

from tests.apps.permissions.clients.environment import HOSTNAME, URL, record, should_fail


class Compute:
    def __init__(self, notifier: messaging.Notifier) -> None:
        self._notifier = notifier

    def boot(self, context: dict, fails: bool) -> str:
        (self._notifier.error if fails else self._notifier.info)({}, "boot", {})
        return "reported failure" if fails else "booted"

    def sync(self, context: dict) -> None:
        record("synced")


class Notifications:
    def info(self, *notification: object) -> None:
        record("notified")


def main() -> None:
    logging.basicConfig(level=logging.WARNING)
    cfg.CONF([])
    url = URL.replace("amqp:", "rabbit:")
    rpc, events = messaging.get_rpc_transport(cfg.CONF, url), messaging.get_notification_transport(cfg.CONF, url)
    notifier = messaging.Notifier(events, "compute", driver="messagingv2", topics=["notifications"], retry=1)
    topic, server = messaging.Target(topic="notifications"), messaging.Target(topic="compute", server=HOSTNAME)
    messaging.get_notification_listener(events, [topic], [Notifications()], executor="threading").start()
    messaging.get_rpc_server(rpc, server, [Compute(notifier)], executor="threading").start()
    client = messaging.get_rpc_client(rpc, messaging.Target(topic="compute"), timeout=120)
    while True:
        record(client.call({}, "boot", fails=should_fail()))
        client.prepare(fanout=True).cast({}, "sync")
        time.sleep(1)


if __name__ == "__main__":
    main()

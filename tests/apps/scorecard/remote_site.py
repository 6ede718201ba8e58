"""The far end of a shovel or federation link: another vhost, behind a network path that can be cut."""

import copy
import threading

from tests.apps.scorecard.application import Application
from tests.support.servers.port_forward import PortForward


class _Path(PortForward):
    is_cut = False

    def verify_request(self, *_: object) -> bool:
        return not self.is_cut


class RemoteSite:
    """`app` runs clients at the site, and `uri` is for the link."""

    def __init__(self, local: Application) -> None:
        self.app = copy.copy(local)
        self.app.vhost = f"{local.name}-remote"
        broker = local.environment.broker
        broker.add_vhost(self.app.vhost)
        local.environment.add_user(local.user, self.app.vhost)
        self._path = _Path(broker.amqp)
        self.uri = f"amqp://{local.user}:{broker.password}@127.0.0.1:{self._path.server_address[1]}/{self.app.vhost}"
        threading.Thread(target=self._path.serve_forever, daemon=True).start()

    def cut(self) -> None:
        self._path.is_cut = True
        self._path.switch_to(self._path.target)

    def restore(self) -> None:
        self._path.is_cut = False

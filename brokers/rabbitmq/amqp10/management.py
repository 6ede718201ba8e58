"""Declares, binds and deletes over AMQP 1.0."""

from typing import TYPE_CHECKING

from brokers.rabbitmq.amqp.errors import build_close_error
from brokers.rabbitmq.amqp10 import codec
from brokers.rabbitmq.amqp10.codec import Described
from brokers.rabbitmq.amqp10.sections import PROPERTIES, VALUE, iter_sections
from brokers.rabbitmq.amqp10.session import Session

if TYPE_CHECKING:
    from brokers.rabbitmq.amqp10.connection import Amqp10Connection


class ManagementSession(Session):
    """A pair of links to RabbitMQ's management address. Every call can raise BrokerError."""

    def __init__(self, connection: Amqp10Connection) -> None:
        super().__init__(connection)
        self._responses: list[tuple[str, object]] = []
        self._sender = self.attach("/management", receives=False)
        self._receiver = self.attach("/management", receives=True)
        self.wait_for_link(self._receiver)

    def request(self, method: str, path: str, body: object = None) -> None:
        self.grant_credit(self._receiver, 1)
        self.wait_until(lambda: self.can_transfer(self._sender))
        sections = Described(PROPERTIES, [str(self._sender.count), None, path, method, "$me"]), Described(VALUE, body)
        self.transfer(self._sender, b"".join(map(codec.encode, sections)), is_settled=True)
        self.wait_until(lambda: self._responses)
        status, reason = self._responses.pop()
        if not status.startswith("2"):
            code = {"403": 403, "404": 404}.get(status, 406)
            raise build_close_error(code, str(reason), self.connection.where, connection=False)

    def handle_message(self, delivery_id: int, payload: bytes) -> None:
        del delivery_id
        sections = {section.code: codec.decode(section.value) for section in iter_sections(payload)}
        self._responses.append((str(sections[PROPERTIES][3]), sections.get(VALUE)))

"""Whether the exchanges are there that letters are to go to."""

from __future__ import annotations

from brokers.rabbitmq.amqp.channel import Channel
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.errors import ForbiddenError, NotFoundError


class Exchanges:
    """Each is asked for once, on a channel of its own, since a *no* closes it."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._answers: dict[bytes, bool] = {b"": True}
        self._channel: Channel | None = None

    def exist(self, exchange: bytes) -> bool:
        """Tell whether a message may be published there."""
        exists = self._answers.get(exchange)
        if exists is None:
            exists = self._answers[exchange] = self._ask(exchange)
        return exists

    def _ask(self, exchange: bytes) -> bool:
        if self._channel is None or self._channel.error is not None:
            self._channel = self._connection.channel()
        try:
            self._channel.exchange_exists(exchange)
        except NotFoundError:
            return False
        except ForbiddenError:
            # 4.2.6 and 4.3.0 want the right to configure it even for this question. Publishing will tell.
            return True
        return True

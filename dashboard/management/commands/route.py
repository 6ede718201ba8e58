"""`manage.py route`: where a message would go."""

from __future__ import annotations

from typing import Any

from django.core.management.base import CommandError, CommandParser

from brokers.rabbitmq.amqp.json_fields import LetterError
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.routing import amqp_exchange_name
from brokers.topology.journey import follow
from brokers.topology.reading import read_topology
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import broker_named, on_prepared_tables
from dashboard.queries.topology.page import headers_from
from dashboard.queries.topology.route import Route, Step, route
from dashboard.queries.topology.words import exchange_name


class Command(WarrenCommand):
    """The answer goes to stdout."""

    help = (
        "Show which queues a message would reach, through which bindings, and where it would be dead-lettered. "
        "Nothing is published. The exit status is 1 if the message is unroutable."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("broker", help="the broker's name in Warren")
        parser.add_argument("vhost")
        parser.add_argument("exchange", help="amq.default or empty for the default exchange")
        parser.add_argument("key", help="the routing key")
        parser.add_argument("--headers", default="", metavar="JSON", help='such as {"region": "eu"}')
        parser.add_argument("--json", action="store_true", help="print the response of GET /brokers/{id}/route")

    @on_prepared_tables()
    def handle(self, *_args: Any, **options: Any) -> None:
        """Ask the broker for its bindings, and answer."""
        exchange = amqp_exchange_name(options["exchange"])
        try:
            topology = read_topology(broker_named(options["broker"]), options["vhost"])
            headers = headers_from(options["headers"])
        except BrokerError as error:
            raise CommandError(f"{error.sentence} {error.remedy}") from error
        except LetterError as error:
            raise CommandError(f"--headers: {error}") from error
        if exchange not in topology.router:
            raise CommandError(f"There is no exchange {exchange} in {options['vhost']}.")
        journey = follow(topology, exchange, options["key"], headers)
        if options["json"]:
            from dashboard.api.topology import route_item  # noqa: PLC0415 - the API takes long to import

            self.stdout.write(route_item(topology, journey).model_dump_json(indent=2))
        else:
            self._tell(route(topology, journey))
        if not journey.queues:
            raise SystemExit(1)

    def _tell(self, answer: Route) -> None:
        if not answer.count:
            self.stdout.write("The message would not reach any queue.")
        for arrival in answer.reached:
            self.stdout.write(f"{arrival.queue}  {', then '.join(map(_step, arrival.steps))}")
            for _, sentence in arrival.after:
                self.stdout.write(f"    {sentence}")
        if answer.more:
            self.stdout.write(f"{answer.more} more queues. Use --json to list all.")
        for miss in answer.missed:
            condition = f" ({miss.binding})" if miss.binding else ""
            self.stdout.write(f"not routed to {miss.target} from {exchange_name(miss.exchange)}{condition}: {miss.why}")


def _step(step: Step) -> str:
    if step.alternate:
        return f"via the alternate exchange of {step.exchange}"
    return f"via {exchange_name(step.exchange)} ({step.binding or 'any key'})"

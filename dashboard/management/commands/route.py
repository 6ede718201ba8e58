"""`warren route`: shows where a message would be routed."""

from typing import Any

from django.core.management.base import CommandError

from brokers.rabbitmq.amqp.json_fields import InvalidMessageError
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.routing.simulation import to_amqp_exchange_name
from brokers.topology.journey import trace_message
from brokers.topology.reading import fetch_topology
from dashboard.core.forms.json_check import parse_headers_json
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import get_broker_by_name, use_database
from dashboard.topology.queries.route import Route, Step, build_route
from dashboard.topology.queries.words import format_exchange_name


class Command(WarrenCommand):
    @use_database()
    def handle(self, *_args: Any, **options: Any) -> None:
        exchange = to_amqp_exchange_name(options["exchange"])
        try:
            topology = fetch_topology(get_broker_by_name(options["broker"]), options["vhost"])
            headers = parse_headers_json(options["headers"])
        except BrokerError as error:
            raise CommandError(f"{error.detail} {error.remedy}") from error
        except InvalidMessageError as error:
            raise CommandError(f"--headers: {error}") from error
        if exchange not in topology.router:
            raise CommandError(f"Exchange “{exchange}” does not exist in vhost “{options['vhost']}”.")
        journey = trace_message(topology, exchange, options["key"], headers)
        if options["json"]:
            from dashboard.topology.api import serialize_route  # noqa: PLC0415 - the API takes long to import

            self.stdout.write(serialize_route(topology, journey).model_dump_json(indent=2))
        else:
            self._print_route(build_route(topology, journey))
        if not journey.queues:
            raise SystemExit(1)

    def _print_route(self, answer: Route) -> None:
        if not answer.count:
            self.stdout.write("The message would not reach any queue.")
        for arrival in answer.reached:
            self.stdout.write(f"{arrival.queue}  {', then '.join(map(_describe_routing_step, arrival.steps))}")
            for _, detail in arrival.after:
                self.stdout.write(f"    {detail}")
        if answer.omitted_queue_count:
            self.stdout.write(f"{answer.omitted_queue_count} more queues. Use --json to list all.")
        for miss in answer.missed:
            condition = f" ({miss.binding})" if miss.binding else ""
            self.stdout.write(
                f"not routed to {miss.target} from {format_exchange_name(miss.exchange)}{condition}: {miss.why}"
            )


def _describe_routing_step(step: Step) -> str:
    if step.alternate:
        return f"via the alternate exchange of {step.exchange}"
    return f"via {format_exchange_name(step.exchange)} ({step.binding or 'any key'})"

"""The audited actions of the setup checklist."""

from brokers.core import clock
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor, act
from dashboard.accounts.rights import Role
from dashboard.cluster.actions.broker_form import SubmittedBrokerSettings
from dashboard.cluster.actions.brokers import check_connection, load_settings
from dashboard.setup.models import BrokerTest, SkippedItem
from dashboard.setup.queries.checklist import Item
from dashboard.setup.user_gaps import find_user_gap


def run_broker_test(actor: Actor, broker: Broker) -> None:
    """Test a broker's saved settings and store the result. Raises ActionRefusedError if they can't be decrypted."""
    stored, error = load_settings(broker)
    if error:
        raise ActionRefusedError(error)
    steps = check_connection(actor, broker, SubmittedBrokerSettings(stored), stored)
    uses_password = bool(broker.username) and not (broker.oauth_url or broker.amqp_external)
    gap = find_user_gap(steps, can_add_user=uses_password and not (broker.acting_username or broker.hosting_provider))
    result = {"revision": broker.revision, "tested_ms": clock.now_ms(), **gap._asdict()}
    BrokerTest.objects.update_or_create(broker=broker, defaults=result)


def skip_item(actor: Actor, item: Item) -> None:
    with act(actor, "setup.skip", needs=Role.ADMINISTRATOR, subject=item.title):
        SkippedItem.objects.get_or_create(key=item.key, defaults={"skipped_by": actor.who[:150]})


def reopen_item(actor: Actor, item: Item) -> None:
    with act(actor, "setup.reopen", needs=Role.ADMINISTRATOR, subject=item.title):
        SkippedItem.objects.filter(key=item.key).delete()

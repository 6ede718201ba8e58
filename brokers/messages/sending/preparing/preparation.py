"""Sets up the preparation of messages in the same way for a replay and for its dry run."""

import logging

from brokers.messages.content.reading import load_content_reader
from brokers.messages.content.source.finder import SourceFinder
from brokers.messages.ledger.spec import HOLD_NONE, Edit, PutBackSpec, ReplaySpec, Spec
from brokers.messages.sending.preparing.outgoing import ArchivePreparer, MessagePreparer
from brokers.messages.sending.routing.chooser import DestinationChooser
from brokers.messages.sending.routing.consumers import TargetConsumers
from brokers.messages.sending.routing.exchanges import TargetExchanges
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.connections import get_api_as_management_user
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)


def build_message_preparer(
    spec: Spec,
    target: Broker,
    sources: SourceFinder,
    exchanges: TargetExchanges | None,
    edit: Edit | None = None,
) -> MessagePreparer | ArchivePreparer:
    """Return the preparer for a replay, a deletion or an archive job."""
    if spec.archives:
        return ArchivePreparer()
    token = spec.token or "(replay ID)"
    reader = load_content_reader(spec.queue)
    if not isinstance(spec, ReplaySpec):
        return MessagePreparer(None, token, hold_after=HOLD_NONE, impersonates=False, sources=sources, reader=reader)
    return MessagePreparer(
        spec.target,
        token,
        hold_after=spec.hold_after,
        impersonates=_has_impersonator_tag(target),
        username="" if target.amqp_external else target.acting_username or target.username,
        edit=edit,
        sources=sources,
        reader=reader,
        header_edits=spec.header_edits,
        chooser=build_destination_chooser(spec, target, sources, exchanges),
    )


def build_destination_chooser(
    spec: ReplaySpec | PutBackSpec, target: Broker, sources: SourceFinder, exchanges: TargetExchanges | None
) -> DestinationChooser:
    consumers = TargetConsumers(target, spec.target_vhost, sources.target_paths.topology, spec.retry_answers)
    return DestinationChooser(spec.target, sources, exchanges, consumers)


def _has_impersonator_tag(broker: Broker) -> bool:
    """Return whether the management user may publish with another user's `user_id`."""
    management = get_api_as_management_user(broker)
    try:
        return not broker.amqp_external and "impersonator" in management.whoami().tag_set
    except BrokerError as error:
        logger.info("Could not check whether Warren can keep user_id on %s: %s", broker.name, error)
        return False

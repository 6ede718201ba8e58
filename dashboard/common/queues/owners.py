"""The owner of each queue in a list."""

import numpy as np

from brokers.core.by_broker import BrokerCache
from brokers.registry.models import Broker
from brokers.teams.ownership import Owners, load_owners
from dashboard.common.queues.arrays import BrokerQueues, Codes, QueueAttributeColumns, QueueRows, TextColumn

_cache: BrokerCache[tuple[QueueAttributeColumns, object, Codes]] = BrokerCache()


def get_owner_column(rows: QueueRows) -> TextColumn:
    """Return a column with the name of the team that owns each queue.

    The column's `values` attribute includes teams that the user may not see, so don't display it directly.
    """
    return rows.get_or_compute_text_column("owner", _build_owner_column)


def list_owner_names(rows: QueueRows) -> list[str]:
    return get_owner_column(rows).list_used_values()


def _build_owner_column(rows: QueueRows) -> TextColumn:
    owners = load_owners()
    if not (owners.teams and rows.parts):
        return TextColumn((), np.full(len(rows), -1, np.int32))
    codes = np.concatenate([_find_queue_owners(owners, part)[part.visible] for part in rows.parts])
    return TextColumn(tuple(team.name for team in owners.teams.values()), codes)


def _find_queue_owners(owners: Owners, part: BrokerQueues) -> Codes:
    """Return each queue's owner as an index into `owners.teams`, or -1. Cached until a queue or a team changes."""
    version, cached = (owners.version, part.broker), _cache.get(part.broker_id)
    if cached is None or cached[0] is not part.traits or cached[1] != version:
        broker = Broker(pk=part.broker_id, name=part.broker)
        positions = {team_id: position for position, team_id in enumerate(owners.teams)}
        teams = (owners.get_team(broker, queue.vhost, queue.name) for queue in part.table.objects)
        codes = np.array([positions[team.pk] if team else -1 for team in teams], np.int32)
        cached = _cache[part.broker_id] = part.traits, version, codes
    return cached[2]

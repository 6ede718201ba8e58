"""Generates the definitions of a broker with many users and vhosts."""

import random
from typing import Any


def generate_definitions(users: int, vhosts: int, objects: int, seed: int = 7) -> dict[str, Any]:
    """Return the definitions of a large broker, with typical permissions for every user and vhost."""
    chance = random.Random(seed)
    areas = ("orders", "billing", "mails", "shipping", "stock", "reports", "search", "events")
    places = ["/", *(f"tenant-{number}" for number in range(1, vhosts))]
    queues, exchanges = [], []
    for number in range(objects):
        vhost, area = places[number % vhosts], chance.choice(areas)
        if number % 5:
            queues.append(
                {"name": f"{area}.{chance.choice(('created', 'paid', 'failed', 'eu'))}.{number}", "vhost": vhost}
            )
        else:
            exchanges.append({"name": f"{area}-x{number}", "vhost": vhost, "type": chance.choice(("topic", "direct"))})
    names = [f"{chance.choice(areas)}-svc-{number}" for number in range(users)]
    rows = []
    for name in names:
        area = name.partition("-")[0]
        habit = chance.choice(
            (
                ("", f"^{area}[.-].*$", f"^{area}\\..*$"),
                (f"^{name}\\.", f"^({area}|events)[.-]", f"^{area}\\."),
                ("", area, area),
                ("^$", "^$", ".*"),
                (f"^{area}-.*", f"^{area}-.*", f"^{area}.*|^reports\\."),
                (".*", ".*", ".*"),
            )
        )
        for vhost in places:
            own = habit if chance.random() < 0.9 else (habit[0], f"^{vhost}\\.{area}", habit[2])
            rows.append({"user": name, "vhost": vhost, **dict(zip(("configure", "write", "read"), own, strict=True))})
    return {
        "users": [{"name": name, "tags": chance.choice(("", "", "", "management", "monitoring"))} for name in names],
        "vhosts": [{"name": vhost} for vhost in places],
        "permissions": rows,
        "topic_permissions": [],
        "exchanges": exchanges,
        "queues": queues,
    }

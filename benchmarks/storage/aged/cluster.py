"""The simulated broker that both installations poll. It runs in the parent process, whose CPU time isn't counted."""

from typing import Any

from tests.support.simulated.cluster import SimulatedCluster, SimulatedNode, SimulatedQueue

LASTING_QUEUES = 200
TEMPORARY_QUEUES = 300


def get_queue_name(number: int) -> str:
    return f"app.{number}"


class ChurningCluster(SimulatedCluster):
    """Has traffic, one queue without consumers, and temporary queues that are replaced one by one."""

    def __init__(self, name: str, lasting: int, temporary: int) -> None:
        super().__init__(f"rabbit@{name}", name=name)
        self._lasting = [self.declare(get_queue_name(number), consumers=1) for number in range(lasting)]
        self._lasting[0].consumers = 0
        self._temporary = [f"celeryev.first-{number}" for number in range(temporary)]
        for queue in self._temporary:
            self.declare(queue, consumers=1)

    def advance(self, now_ms: int) -> None:
        for queue in self._lasting[:100]:
            queue.published[queue.node] += 50
            if queue.consumers:
                queue.acked[queue.node] += 50
            else:
                queue.ready += 50
        if self._temporary:
            del self.queues["/", self._temporary.pop(0)]
            self._temporary.append(f"celeryev.{now_ms:032x}")
            self.declare(self._temporary[-1], consumers=1)

    def _serialize_queue(self, vhost: str, name: str, queue: SimulatedQueue) -> dict[str, Any]:
        is_temporary = name.startswith("celeryev.")
        return super()._serialize_queue(vhost, name, queue) | {"durable": not is_temporary, "auto_delete": is_temporary}

    def _build_api_response(self, segments: list[str], node: SimulatedNode) -> Any:
        users = [{"name": "warren", "tags": ["administrator"]}, {"name": "app.1", "tags": []}]
        grant = {"vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}
        permissions = [{"user": user["name"], **grant} for user in users]
        match segments:
            case ["queues", vhost, name]:
                queue = self.queues.get((vhost, name))
                return queue and self._serialize_queue(vhost, name, queue)
            case ["exchanges", vhost, name]:
                return {"name": name, "vhost": vhost, "type": "direct"}
            case ["queues" | "exchanges", _, _, "bindings", *_]:
                return []
        responses = {
            "whoami": users[0],
            "users": users,
            "permissions": permissions,
            "definitions": {
                "users": users,
                "permissions": permissions,
                "vhosts": [{"name": "/"}],
                "rabbit_version": self.version,
                **{name: [] for name in ("queues", "exchanges", "bindings", "policies", "parameters")},
            },
            **{name: [] for name in ("connections", "topic-permissions", "user-limits", "vhost-limits", "parameters")},
        }
        if segments and segments[0] in responses:
            return responses[segments[0]]
        return super()._build_api_response(segments, node)

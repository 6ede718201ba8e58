"""Recognizing how a queue is worked from its definition and its consumers."""

from brokers.polling.definitions.fetch import BrokerDefinitions
from brokers.polling.definitions.libraries import LibraryRecognizer
from brokers.rabbitmq.libraries.work_patterns import CELERY, SYMFONY, WorkPattern
from brokers.rabbitmq.management.channels import ChannelInfo
from brokers.rabbitmq.management.structs import ChannelDetails, Consumer, Queue, QueueRef
from brokers.registry.details import QueueDetail
from brokers.registry.slots import ObjectName


def test_only_a_clients_own_queue_may_be_left_without_consumers() -> None:
    def is_intermittent(name: str, **arguments: int) -> bool:
        queue = QueueDetail(arguments={f"x-{key}": value for key, value in arguments.items()})
        found = LibraryRecognizer(BrokerDefinitions()).recognize(ObjectName("/", name), queue, queue).pattern
        return found is not None and found.pattern is WorkPattern.INTERMITTENT

    assert is_intermittent("mqtt-subscription-meterqos1")
    assert is_intermittent("compute_fanout_3f2a9c0d4b5e4f6a8b7c9d0e1f2a3b4c", expires=1000)
    assert not is_intermittent("tenant-3f2a9c0d4b5e4f6a8b7c9d0e1f2a3b4c")
    assert not is_intermittent("orders.1", expires=1000)


def test_symfony_queue_is_recognized_by_its_retry_queue() -> None:
    retry = Queue(vhost="/", name="delay_messages_mail_1000_retry", arguments={"x-dead-letter-routing-key": "mail"})
    recognizer = LibraryRecognizer(BrokerDefinitions(queues=[retry]))
    assert recognizer.recognize(ObjectName("/", "mail"), QueueDetail(), QueueDetail()).pattern == SYMFONY


def test_celery_worker_is_blocked_only_if_due_tasks_use_up_its_prefetch() -> None:
    own = ChannelDetails(name="channel", connection_name="worker")
    consumers = [Consumer(queue=QueueRef(name=name), channel_details=own) for name in ("tasks", "w@a.celery.pidbox")]
    stored, blocked = QueueDetail(), []
    for limit, unacked in ((64, 0), (76, 12), (76, 20)):
        channels = [ChannelInfo(name="channel", global_prefetch_count=limit, messages_unacknowledged=unacked)]
        recognizer = LibraryRecognizer(BrokerDefinitions(consumers=consumers, channels=channels))
        found = recognizer.recognize(ObjectName("", "tasks"), QueueDetail(), stored)
        stored = QueueDetail(spare_prefetch=found.spare_prefetch)
        blocked.append(found.workers_blocked)
    assert (found.pattern, blocked) == (CELERY, [False, False, True])

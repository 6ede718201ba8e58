"""Runs a disturbance at a random moment of one of Warren's actions."""

import random
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager

import pytest

from brokers.rabbitmq.amqp.channel import Channel

AFTER_THE_ACTION = "between reads"
_CONCURRENT = "while Warren keeps running"
# Warren has made its checks when it calls these methods, and it holds messages when it calls the last three.
_METHODS = {
    "just before a read": ("consume",),
    "just before a requeue or ack": ("requeue", "ack", "ack_messages_in_transaction"),
}
_MOMENTS = (_CONCURRENT, "just before a read", *["just before a requeue or ack"] * 2)
_LONGEST_DELAY_S = 0.4


@contextmanager
def disturb_once(chance: random.Random, disturb: Callable[[str], None]) -> Iterator[None]:
    """Call `disturb` with the moment's name, in another thread. If the moment never comes, call it after the block."""
    moment = chance.choice(_MOMENTS)
    delay_s = chance.uniform(0, _LONGEST_DELAY_S)
    calls_to_skip = chance.choice((0, 0, 1))
    is_due = threading.Event()
    has_ended = threading.Event()

    def run() -> None:
        is_due.wait(delay_s if moment == _CONCURRENT else None)
        disturb(AFTER_THE_ACTION if has_ended.is_set() else moment)

    def wrap(method: Callable[..., object]) -> Callable[..., object]:
        def call(*arguments: object, **options: object) -> object:
            nonlocal calls_to_skip
            calls_to_skip -= 1
            if calls_to_skip < 0:
                is_due.set()
                wait([disturbing])
            return method(*arguments, **options)

        return call

    with ThreadPoolExecutor(1) as pool, pytest.MonkeyPatch.context() as patch:
        disturbing = pool.submit(run)
        for name in _METHODS.get(moment, ()):
            patch.setattr(Channel, name, wrap(getattr(Channel, name)))
        try:
            yield
        finally:
            has_ended.set()
            is_due.set()
        disturbing.result()

from tests.messages.replays.conftest import shop, watched_broker

__all__ = ["shop", "watched_broker"]

"""Caches an access token and renews it before it expires.

Authlib's session renews inside a request, so a provider's outage would fail polls while the token is still valid. See
`test_cached_token_is_used_while_the_provider_is_down`.
"""

import logging
import threading
from collections.abc import Callable
from copy import copy
from dataclasses import dataclass, field
from typing import Final

from brokers.core import clock
from brokers.rabbitmq.errors import BrokerError

logger = logging.getLogger(__name__)

# A token is renewed halfway through its lifetime, but no earlier than this before it expires.
_LONGEST_MARGIN_S: Final = 600.0
_RETRY_S: Final = 3.0
# Some providers bill per token, so a broker that rejects every token must not cause a request per poll.
_REPLACE_AFTER_S: Final = 60.0


@dataclass(frozen=True, slots=True)
class Token:
    """An access token that is valid for `lifetime_s` seconds after it was requested."""

    value: str = field(repr=False)
    lifetime_s: float


class TokenCache:
    """A thread-safe token cache. While the token is valid, renewal runs in the background and blocks nobody."""

    def __init__(self, fetch: Callable[[], Token]) -> None:
        # Use the wall clock, because the monotonic clock stops while a machine is suspended.
        self._fetch = fetch
        self._fetching = threading.Lock()
        # The most recent token, which may have expired.
        self.latest = ""
        self._fetched_at = self._renew_at = self._expires_at = 0.0
        self._failure: BrokerError | None = None

    def get(self) -> str:
        """Return a valid token. Raises BrokerError if none is cached and the provider doesn't issue one."""
        now = clock.now_s()
        if now < self._expires_at:
            value = self.latest
            if now >= self._renew_at and self._fetching.acquire(blocking=False):
                threading.Thread(target=self._renew_in_background, name="oauth-renewal", daemon=True).start()
            return value
        with self._fetching:
            if clock.now_s() >= self._expires_at:
                if self._failure is not None and clock.now_s() < self._renew_at:
                    raise copy(self._failure)
                self._renew()
            return self.latest

    def replace_rejected_token(self, rejected: str) -> str:
        """Return a replacement for a token that the broker rejected.

        To limit requests to the provider, no new token is requested within a minute of the previous request. In that
        case, the rejected token may be returned again. Raises BrokerError if the request fails.
        """
        with self._fetching:
            if self.latest == rejected and clock.now_s() - self._fetched_at >= _REPLACE_AFTER_S:
                self._renew()
            return self.latest

    def renew(self) -> Token:
        """Request a new token now. Raises BrokerError."""
        with self._fetching:
            return self._renew()

    def _renew(self) -> Token:
        self._fetched_at = began = clock.now_s()
        try:
            token = self._fetch()
        except BrokerError as error:
            self._failure, self._renew_at = error, clock.now_s() + _RETRY_S
            raise
        self.latest, self._failure = token.value, None
        self._renew_at = began + token.lifetime_s - min(token.lifetime_s / 2, _LONGEST_MARGIN_S)
        self._expires_at = began + token.lifetime_s
        return token

    def _renew_in_background(self) -> None:
        is_first_try = self._failure is None
        try:
            self._renew()
        except BrokerError as error:
            level = logging.WARNING if is_first_try else logging.DEBUG
            logger.log(level, "%s Warren uses the current token and keeps trying.", error.detail)
        finally:
            self._fetching.release()

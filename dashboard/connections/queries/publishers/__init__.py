"""The Publishers page: which exchanges and clients have nacked, unroutable or unconfirmed messages."""

"""The Overview page, for all brokers, one broker or one vhost."""

"""The HTTP proxy for requests to services other than brokers. This package does not import Django."""

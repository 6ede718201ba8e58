"""RabbitMQ user activity, collected by polling and from broker events, and stored as aggregates."""

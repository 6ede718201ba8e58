"""An AMQP 1.0 client for RabbitMQ 4.0 and later, which leaves messages as bytes."""

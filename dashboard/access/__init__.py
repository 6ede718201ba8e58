"""Access: the permissions of RabbitMQ's users, with findings, edits, usage, reviews and trials."""

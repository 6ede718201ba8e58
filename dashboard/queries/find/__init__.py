"""The page that finds brokers, vhosts, queues, exchanges and nodes by name."""

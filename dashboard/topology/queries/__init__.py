"""The page that shows how messages flow through a vhost."""

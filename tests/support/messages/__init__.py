"""Creates, reads and replays dead letters."""

"""What a job was asked to do, and the write-ahead log of what it did with each message."""

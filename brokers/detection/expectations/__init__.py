"""Creates, reopens and ends expectations as findings change."""

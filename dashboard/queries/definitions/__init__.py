"""What the definitions page, API and command show."""

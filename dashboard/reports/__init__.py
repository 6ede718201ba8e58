"""The report for a period: problems, replays, access changes and capacity."""

"""What several features need to show a member the data of a broker: metrics, lists, links and confirmations."""

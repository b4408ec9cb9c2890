"""The steps of a daily report of visits. Each prints JSON for the next."""

"""The soak "a team's day". README.md describes it."""

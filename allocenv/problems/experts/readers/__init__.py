"""CSV and JSON readers for expert loads and placements."""

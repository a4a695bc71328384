"""What agents observe: `placement.py` and `migration.py` each have the features and the mask of one mode."""

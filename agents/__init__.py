"""Everything that learns. README.md in this folder is the guide to training."""

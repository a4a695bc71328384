"""Readers of rollout logs (`history`) and of the published data (`published`)."""

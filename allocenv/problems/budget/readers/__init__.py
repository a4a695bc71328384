"""Readers of rollout logs (`history`) and of the published GRPO run (`real_run`)."""

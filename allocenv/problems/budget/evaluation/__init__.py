"""`allocenv evaluate budget`: allocation rules on a replayed GRPO run. Start reading at `replay`."""

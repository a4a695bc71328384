"""`allocenv plan budget`: the next rollouts for the prompts of a log. Start reading at `command`."""

"""`allocenv plan budget`: allocate the next rollouts based on a log. Start reading at `command`."""

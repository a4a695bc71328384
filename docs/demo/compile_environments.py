"""For `make demo`: fill the cache of kernels while pip still installs torch, which the environments do not need."""

from allocenv.agents.engines.compiling import take_one_decision

for problem_name in ("storage", "task", "budget", "vm"):  # `train` needs those of vm last
    take_one_decision(problem_name)

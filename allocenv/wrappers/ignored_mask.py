"""The warning about a policy that ignores the action mask. An illegal action raises no error, and is easily missed."""

from allocenv.utils.display.log import warn_once

MAX_ILLEGAL_ACTIONS = 100  # the checkers of Gymnasium and Stable-Baselines3 take fewer random actions than this

WARNING = (
    f"Warning: the policy has taken {MAX_ILLEGAL_ACTIONS} illegal actions, which only cost a penalty, so an episode "
    'may seem to hang. Choose among obs["action_mask"], which an environment has unless two_step=False. '
    "In Stable-Baselines3, use the policy allocenv.SetPolicy, or allocenv.SetQPolicy for DQN. "
    "DQN still explores outside the mask, except in `allocenv train PROBLEM/dqn`."
)


class IllegalActionCounter:
    """Counts the illegal actions in an environment, over all its episodes, and warns once if there are many."""

    def __init__(self) -> None:
        self.n_illegal = 0

    def add(self, n_illegal: int) -> None:
        """Count the illegal actions of one step."""
        self.n_illegal += n_illegal
        if self.n_illegal >= MAX_ILLEGAL_ACTIONS:
            warn_once(WARNING)

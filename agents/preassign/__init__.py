"""The pre-assign agent: a method for task allocation in two stages, with two ways of training it.

Source: Gong et al., "A two-stage reinforcement learning-based approach for multi-entity task allocation", 2024
(arXiv 2407.00496).

The agent decides a whole *round* at once: which of the free entities go to which of the open tasks. In stage one, each
entity becomes a candidate for one task. In stage two, each task draws its team from its candidates, one member at a
time. Both stages score an entity for a task by a dot product, so the weights fit any number of entities and tasks.

- `reinforce/` is the agent `preassign`. It adds three things to the paper, and beats a genetic algorithm.
- `sac/` is the agent `preassign_sac`. It is trained as in the paper, and does not.

The modules here serve both. `observation.py` reads the rounds from an observation, `plans.py` turns a decided round
into actions, `actor.py` joins the two with a network, and `base.py` has the common part of training.
"""

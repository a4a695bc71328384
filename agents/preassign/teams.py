"""Both stages of a decision: entities become candidates of tasks, then teams are selected among these.

All tasks select at once: they share no candidates, so their order does not matter.

Shapes: B rounds, M entities, T tasks, F columns of a row, P pairs of a round and a task with candidates.
"""

from typing import NamedTuple

import torch
from torch import Generator, Tensor

from allocenv.agents.preassign.network import PreassignNetwork
from allocenv.agents.preassign.observation import AMOUNTS, Rounds


class Draw(NamedTuple):
    """One draw for each of P incomplete teams."""

    pair: Tensor  # [P]  index of the team
    task: Tensor  # [P, F]  with the amounts still missing
    candidates: Tensor  # [P, M]
    chosen: Tensor  # [P]
    reward: Tensor  # [P]  minus the entity's cost, plus the value on completion
    next_task: Tensor  # [P, F]
    next_candidates: Tensor  # [P, M]
    over: Tensor  # [P]  complete, or no candidates left


class Teams(NamedTuple):
    """Teams that stage two selected from a pre-assignment."""

    assignment: Tensor  # [B, M]  task of each entity that is sent, or -1
    net: Tensor  # [B]  value minus cost of the teams sent
    rounds: Tensor  # [pairs]  round of each team
    draws: list[Draw]


def preassigned(network: PreassignNetwork, x: Rounds, greedy: Tensor, generator: Generator) -> Tensor:
    """Run stage one: return the task of each entity [B, M], or -1 if none fits. Rows in `greedy` [B] do not sample."""
    logits = network.assign_logits(x.entities, x.tasks, x.fits)
    drawn = torch.multinomial(logits.softmax(-1).flatten(0, 1), 1, generator=generator).view(logits.shape[:2])
    return torch.where(greedy[:, None], logits.argmax(-1), drawn).where(x.fits.any(-1), -1)


def selected(network: PreassignNetwork, x: Rounds, choice: Tensor, greedy: Tensor, generator: Generator) -> Teams:
    """Run stage two: draw each task's team from its candidates `choice` [B, M]; reject teams that do not pay off."""
    n_tasks = x.tasks.shape[1]
    mine = choice[:, None] == torch.arange(n_tasks)[:, None]  # [B, T, M]
    rounds, tasks = mine.any(-1).nonzero(as_tuple=True)
    entities, left = x.entities[rounds], mine[rounds, tasks]  # [pairs, M, F], [pairs, M]
    task, cost = x.tasks[rounds, tasks].clone(), x.cost[rounds, :, tasks]  # [pairs, F], [pairs, M]
    member, net = torch.zeros_like(left), torch.zeros(len(rounds))
    complete = torch.zeros(len(rounds), dtype=torch.bool)
    going, draws = torch.arange(len(rounds)), []
    while len(going):
        logits = network.select_logits(entities[going], task[going], left[going])
        sampled = torch.multinomial(logits.softmax(-1), 1, generator=generator).squeeze(-1)
        chosen = torch.where(greedy[rounds[going]], logits.argmax(-1), sampled)

        draw = _drawn(entities[going], task[going], left[going], cost[going], chosen, going)
        member[going, draw.chosen] = True
        net[going] += draw.reward
        task[going], left[going] = draw.next_task, draw.next_candidates
        complete[going] = ~_lacks(draw.next_task)
        draws.append(draw)
        going = going[~draw.over]
    sent = complete & (net > 0)
    assignment = torch.full(choice.shape, -1)
    for_pair, who = (member & sent[:, None]).nonzero(as_tuple=True)
    assignment[rounds[for_pair], who] = tasks[for_pair]
    total = torch.zeros(len(choice)).index_add(0, rounds, net * sent)
    return Teams(assignment, total, rounds, draws)


def _drawn(entities: Tensor, task: Tensor, left: Tensor, cost: Tensor, chosen: Tensor, pair: Tensor) -> Draw:
    rows = torch.arange(len(pair))
    joined = entities[rows, chosen]
    after, still = task.clone(), left.clone()
    after[:, AMOUNTS] = (task[:, AMOUNTS] - joined[:, AMOUNTS]).clamp_min(0.0).where(task[:, AMOUNTS] > 0, 0.0)
    after[:, AMOUNTS][after[:, AMOUNTS] < 1e-5] = 0.0  # float32 rounding
    still[rows, chosen] = False
    still &= ((entities[:, :, AMOUNTS] > 0) & (after[:, None, AMOUNTS] > 0)).any(-1)
    complete = ~_lacks(after)
    reward = task[:, 0] * complete - cost[rows, chosen]
    return Draw(pair, task, left, chosen, reward, after, still, complete | ~still.any(-1))


def _lacks(task: Tensor) -> Tensor:
    return (task[:, AMOUNTS] > 0).any(-1)

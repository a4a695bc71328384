"""Networks and policy of both stages: entities become candidates of tasks, then teams are selected among these.

All tasks select at once: they share no candidates, so their order does not matter. The networks serve any number of
entities and tasks and a fixed number of abilities.

Shapes: B rounds, M entities, T tasks, F columns of a row, D width, P pairs of a round and a task with candidates.
"""

from typing import Any, NamedTuple, Protocol

import torch
from torch import Tensor, nn

from allocenv.agents.config import ConfigError
from allocenv.agents.two_stage.inference import FORBIDDEN
from allocenv.agents.two_stage.network import mlp
from allocenv.core import BoolArray, FloatArray, IntArray, LongArray
from allocenv.core.rollout import Batch


class Attention(nn.Module):
    """Scorer of entity-task pairs: the dot product of an entity embedding and a task embedding."""

    def __init__(self, columns: int, width: int, scale: float = 1.0) -> None:
        super().__init__()
        self.of_entity = mlp(columns, width, width)
        self.of_task = mlp(columns, width, width)
        self.scale = scale

    def forward(self, entities: Tensor, tasks: Tensor) -> Tensor:
        """Return the scores [B, M, T] of entities [B, M, F] and tasks [B, T, F]."""
        scores: Tensor = self.of_entity(entities) @ self.of_task(tasks).transpose(1, 2) * self.scale
        return scores


class Mixing(nn.Module):
    """Mixing hypernetwork: the value of a whole pre-assignment from the value of each entity's choice.

    Self-attention over entities gives each of them weights. No weight is negative, so the total never falls when one
    choice improves, and each entity can improve its own choice (Rashid et al., "QMIX", 2018). ELU, unlike ReLU, keeps a
    gradient for negative sums.
    """

    def __init__(self, columns: int, width: int) -> None:
        super().__init__()
        self.query, self.key, self.value = (mlp(columns, width, width) for _ in range(3))
        self.base = nn.Linear(width, width)
        self.out = nn.Linear(width, 1)
        self.width = width

    def forward(self, chosen: Tensor, entities: Tensor, acting: Tensor) -> Tensor:
        """Return total values [B] from the values of choices [B, M]; `acting` [B, M] masks the entities [B, M, F]."""
        scores = self.query(entities) @ self.key(entities).transpose(1, 2) / self.width**0.5
        attention = scores.masked_fill(~acting[:, None], FORBIDDEN).softmax(-1)
        seen = attention @ self.value(entities)  # [B, M, D]
        weighted = (seen.abs() * (chosen * acting)[..., None]).sum(1)  # [B, D]
        mean = (seen * acting[..., None]).sum(1) / acting.sum(1, keepdim=True).clamp_min(1)
        hidden = nn.functional.elu(weighted + self.base(mean))
        return (hidden * self.out.weight[0].abs()).sum(-1) + self.out.bias[0]


class PreassignNetwork(nn.Module):
    """Actors and critics of both stages, and the target network of stage two's critic."""

    def __init__(self, columns: int, width: int) -> None:
        super().__init__()
        gentle = width**-0.5
        self.assign = Attention(columns, width, gentle)
        self.assign_value = Attention(columns, width, gentle)
        self.mixing = Mixing(columns, width)
        self.select = Attention(columns, width, gentle)
        self.select_value = Attention(columns, width, gentle)
        self.select_target = Attention(columns, width, gentle)
        self.select_target.load_state_dict(self.select_value.state_dict())

    def assign_logits(self, entities: Tensor, tasks: Tensor, fits: Tensor) -> Tensor:
        """Return stage-one logits [B, M, T]: the task that each entity becomes a candidate for, under the mask."""
        logits: Tensor = self.assign(entities, tasks).masked_fill(~fits, FORBIDDEN)
        return logits

    def select_logits(self, entities: Tensor, task: Tensor, candidates: Tensor) -> Tensor:
        """Return stage-two logits [B, M]: which of the candidates [B, M] joins the team of a task [B, F] next."""
        logits: Tensor = self.select(entities, task[:, None]).squeeze(-1)
        return logits.masked_fill(~candidates, FORBIDDEN)

    @torch.no_grad()
    def follow(self, share: float) -> None:
        """Move the target network towards the critic by `share`."""
        for slow, fast in zip(self.select_target.parameters(), self.select_value.parameters(), strict=True):
            slow.lerp_(fast, share)


class Round(Protocol):
    """Rounds to decide: D situations with M entities, T tasks and K abilities.

    Columns 1 to K of the rows are amounts of abilities. A team is complete once its total of each ability is at least
    the task's.
    """

    @property
    def entities(self) -> FloatArray:
        """Rows of the entities: [D, M, 1 + K + 2]."""

    @property
    def tasks(self) -> FloatArray:
        """Rows of the tasks: [D, T, 1 + K + 2], value first, then the required amounts."""

    @property
    def cost(self) -> FloatArray:
        """Cost of an entity in the team of a task, in units of value: [D, M, T]."""

    @property
    def fits(self) -> BoolArray:
        """Mask of the tasks that each entity may be assigned to: [D, M, T]."""


class Rounds(Protocol):
    """Rounds of one batch."""

    def due(self) -> tuple[LongArray, Round]:
        """Return the rows that need a decision [D], and their rounds."""

    def plan(self, rows: LongArray, assignment: LongArray) -> None:
        """Send teams, given the task that each entity joins, or -1: [D, M]."""

    def actions(self) -> IntArray:
        """Return the next action of each row: [B, 2]."""


def rounds_of(problem: Any, batch: Batch) -> Rounds:
    """Return the rounds of the batch. Raises ConfigError if the problem has none."""
    if not hasattr(problem, "rounds"):
        raise ConfigError("config", "agent", "preassign", "another agent: the problem assigns nobody in rounds")
    try:
        found: Rounds = problem.rounds(batch)
    except ValueError as error:
        raise ConfigError("config", "params", "these", str(error)) from error
    return found


class Seen(NamedTuple):
    """Rounds as tensors."""

    entities: Tensor  # [B, M, F]
    tasks: Tensor  # [B, T, F]
    cost: Tensor  # [B, M, T]
    fits: Tensor  # [B, M, T]

    @classmethod
    def of(cls, x: Round) -> "Seen":
        return cls(*(torch.from_numpy(array) for array in (x.entities, x.tasks, x.cost, x.fits)))

    def repeated(self, times: int) -> "Seen":
        """Return each round repeated `times` times in a row."""
        return Seen(*(tensor.repeat_interleave(times, 0) for tensor in self))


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


def preassigned(network: PreassignNetwork, x: Seen, greedy: Tensor) -> Tensor:
    """Run stage one: return the task of each entity [B, M], or -1 if none fits. Rows in `greedy` [B] do not sample."""
    logits = network.assign_logits(x.entities, x.tasks, x.fits)
    drawn = torch.multinomial(logits.softmax(-1).flatten(0, 1), 1).view(logits.shape[:2])
    return torch.where(greedy[:, None], logits.argmax(-1), drawn).where(x.fits.any(-1), -1)


def selected(network: PreassignNetwork, x: Seen, choice: Tensor, greedy: Tensor) -> Teams:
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
        draw = _drawn(network, entities[going], task[going], left[going], cost[going], greedy[rounds[going]], going)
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


def _drawn(
    network: PreassignNetwork, entities: Tensor, task: Tensor, left: Tensor, cost: Tensor, greedy: Tensor, pair: Tensor
) -> Draw:
    rows = torch.arange(len(pair))
    logits = network.select_logits(entities, task, left)
    chosen = torch.where(greedy, logits.argmax(-1), torch.multinomial(logits.softmax(-1), 1).squeeze(-1))
    joined = entities[rows, chosen]
    after, still = task.clone(), left.clone()
    after[:, 1:-2] = (task[:, 1:-2] - joined[:, 1:-2]).clamp_min(0.0).where(task[:, 1:-2] > 0, 0.0)
    after[:, 1:-2][after[:, 1:-2] < 1e-5] = 0.0  # float32 rounding
    still[rows, chosen] = False
    still &= ((entities[:, :, 1:-2] > 0) & (after[:, None, 1:-2] > 0)).any(-1)
    complete = ~_lacks(after)
    reward = task[:, 0] * complete - cost[rows, chosen]
    return Draw(pair, task, left, chosen, reward, after, still, complete | ~still.any(-1))


def _lacks(task: Tensor) -> Tensor:
    return (task[:, 1:-2] > 0).any(-1)


class PreassignPolicy:
    """Pre-assignment policy that decides every round `tries` times and sends the teams with the highest net value.

    One try takes the most likely choices, the others are sampled. Teams can be compared at once, because their value
    and cost are known; only the future is not.

    Samples depend on which rows are decided together; the most likely choices (`tries` 1) do not.
    """

    def __init__(self, network: PreassignNetwork, tries: int, seed: int = 0) -> None:
        self.network, self.tries = network, tries
        self.generator = torch.Generator().manual_seed(seed)
        self._batch: Batch | None = None
        self._rounds: Rounds | None = None

    @torch.inference_mode()
    def __call__(self, batch: Batch) -> IntArray:
        if self._rounds is None or self._batch is not batch:
            self._batch, self._rounds = batch, rounds_of(batch.problem, batch)
        rows, seen = self._rounds.due()
        if len(rows):
            self._rounds.plan(rows, self._best(Seen.of(seen)))
        return self._rounds.actions()

    def _best(self, x: Seen) -> LongArray:
        n = len(x.entities)
        many = x.repeated(self.tries)
        greedy = torch.arange(n * self.tries) % self.tries == 0
        with torch.random.fork_rng(devices=[]):
            torch.manual_seed(int(torch.randint(2**31, (), generator=self.generator)))
            teams = selected(self.network, many, preassigned(self.network, many, greedy), greedy)
        best = teams.net.view(n, self.tries).argmax(1)
        found: LongArray = teams.assignment.view(n, self.tries, -1)[torch.arange(n), best].numpy()
        return found

"""The learning steps of `page_value` the slow and obvious way: searches through the requests, and torch's autograd.

Written from the docstrings of `problems/storage/solvers/page_value/`. The batches are drawn with the same generator.
"""

import math

import torch

from allocenv.jit.random import next_bits, uniform
from tests.reference.sibyl_reference import perceptron, split_layers
from tests.reference.storage_history_reference import TIME_CONSTANTS

MAX_USES = 30.0
OUTCOME_DELAY = 500
PREFETCH_LIFETIME = 0.3


class SlowNetwork:
    """A copy of a compiled network that has not taken a step yet."""

    def __init__(self, network, learning_rate):
        self.sizes = network.sizes.tolist()
        self.weights = torch.tensor(network.training_weights, requires_grad=True)
        self.optimizer = torch.optim.Adam([self.weights], lr=learning_rate)

    def __call__(self, inputs):
        return perceptron(split_layers(self.sizes, self.weights), torch.tensor(inputs), torch.nn.functional.silu)

    def descend(self, losses, batch_size):
        """Take a step on the mean of the losses over a batch, and return that mean."""
        loss = sum(losses, start=0 * self.weights.sum()) / batch_size

        self.optimizer.zero_grad()
        loss.backward()
        self.optimizer.step()
        return loss.item()


def pages_of(requests, request):
    return range(requests.first_page[request], requests.first_page[request] + requests.n_pages[request])


class SlowUseForecast:
    """The forecast of a page's uses. `features` has a row for each request."""

    def __init__(self, network, requests, features, capacity, settings):
        self.network = SlowNetwork(network, settings.learning_rate)
        self.requests = requests
        self.features = features
        self.capacity = capacity
        self.settings = settings

    def uses(self, request, age):
        decay = torch.tensor([math.exp(-age / time_constant) for time_constant in TIME_CONSTANTS], dtype=torch.float64)
        return self.network(self.features[request]).exp() @ decay

    def learn(self, now, rng):
        """Take a gradient step after the request `now`, and return the loss."""
        losses = []
        for _ in range(self.settings.batch_size):
            request = now - next_bits(rng) % (now + 1)
            age = 0.0 if uniform(rng) < 0.5 else 0.02 * 1000 ** uniform(rng)

            target = self.target(request, age, now)
            if target is not None:
                mean = self.uses(request, age)
                geometric = torch.distributions.Geometric(probs=1 / (1 + mean), validate_args=False)
                losses.append(-geometric.log_prob(torch.tensor(target, dtype=torch.float64)))
        return self.network.descend(losses, self.settings.batch_size)

    def target(self, request, age, now):
        """Return the discounted uses of the request's middle page at this age; None if it has never been that old."""
        pages = pages_of(self.requests, request)
        middle_page = pages[len(pages) // 2]
        later_uses = [later for later in range(request + 1, now + 1) if middle_page in pages_of(self.requests, later)]

        end = later_uses[0] if later_uses else now
        unused_for = self.requests.n_pages[request + 1 : end + 1].sum() / self.capacity
        if unused_for <= age:
            return None

        if later_uses:
            weight = self.settings.write_weight if self.requests.is_write[end] else 1.0
            value = weight * (1 + self.uses(end, 0.0).item())
        else:
            value = self.uses(request, unused_for).item()
        return min(value * math.exp(-(unused_for - age) / self.settings.horizon), MAX_USES)


class SlowReadForecast:
    """The forecast of an extent's read. An example is (features, page, the request that suggested it)."""

    def __init__(self, network, requests, examples, capacity, settings):
        self.network = SlowNetwork(network, settings.learning_rate)
        self.requests = requests
        self.examples = examples
        self.capacity = capacity
        self.settings = settings

    def learn(self, now, rng):
        """Take a gradient step after the request `now`, and return the loss."""
        newest_first = [example for example in reversed(self.examples) if self.end_of_wait(example[2]) <= now]

        losses = []
        for _ in range(self.settings.batch_size):
            features, page, request = newest_first[next_bits(rng) % len(newest_first)]
            label = torch.tensor([self.is_read_after(page, request)], dtype=torch.float64)
            losses.append(torch.nn.functional.binary_cross_entropy_with_logits(self.network(features), label))
        return self.network.descend(losses, self.settings.batch_size)

    def end_of_wait(self, request):
        """Return the last request that counts for an example which this request has suggested."""
        for later in range(request + 1, request + OUTCOME_DELAY):
            if self.requests.n_pages[request + 1 : later + 1].sum() / self.capacity >= PREFETCH_LIFETIME:
                return later
        return request + OUTCOME_DELAY

    def is_read_after(self, page, request):
        later_requests = range(request + 1, self.end_of_wait(request) + 1)
        reads = (later for later in later_requests if not self.requests.is_write[later])
        return any(page in pages_of(self.requests, read) for read in reads)

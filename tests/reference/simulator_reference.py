"""A slow reference for the learner simulator: plain Python, one prompt at a time."""

import math

UINT64_MASK = 2**64 - 1


def next_bits(rng_state):
    """Return the next state of xorshift64* (Vigna 2016) and 63 random bits, computed with Python's integers."""
    rng_state ^= rng_state >> 12
    rng_state ^= (rng_state << 25) & UINT64_MASK
    rng_state ^= rng_state >> 27
    return rng_state, ((rng_state * 2685821657736338717) & UINT64_MASK) >> 1


class SlowLearner:
    """One learner, in the notation of `simulator.py`. Its constants and traits are given; only rollouts are random."""

    def __init__(self, params, learner, reference_signal, reference_effective, direct_advantage):
        self.params = params
        self.learner = learner
        self.reference_signal = reference_signal
        self.reference_effective = reference_effective
        self.direct_advantage = direct_advantage

        self.n_prompts = len(learner.ease)
        self.theta = 0.0
        self.progress = 0.0
        self.learned = [0.0] * self.n_prompts
        self.n_updates = 0

    def rate(self, prompt):
        logit = self.learner.slope[prompt] * self.theta + self.learned[prompt] + self.learner.ease[prompt]
        if logit > 0:
            logit *= 1 + self.params.sharpening * self.progress

        mistake_rate = self.params.mistake_rate * math.exp(-self.n_updates / self.params.mistake_updates)
        return (1 - mistake_rate) / (1 + math.exp(-logit))

    def mean_rate(self):
        return sum(self.rate(prompt) for prompt in range(self.n_prompts)) / self.n_prompts

    def correct(self, prompt, n_rollouts, rng_state):
        """Return how many of `n_rollouts` new rollouts are correct, and the state of the generator afterwards."""
        n_correct = 0
        for _ in range(n_rollouts):
            rng_state, bits = next_bits(rng_state)
            n_correct += bits < self.rate(prompt) * 2**63
        return n_correct, rng_state

    def update(self, prompts, rollouts, correct):
        """Learn from one batch, and return the gain in the mean success rate."""
        previous_rate = self.mean_rate()

        gradients = {}  # n_i s_i of each group with both outcomes
        n_effective = 0
        for prompt, n, k in zip(prompts, rollouts, correct, strict=True):
            if 0 < k < n:
                gradients[prompt] = n * math.sqrt(k / n * (1 - k / n))
                n_effective += n

        if gradients:
            self._take_step(gradients, n_effective, sum(rollouts))
        self.n_updates += 1
        return self.mean_rate() - previous_rate

    def _take_step(self, gradients, n_effective, n_rollouts):
        params = self.params
        traits = self.learner.traits

        def norm(signal, effective):
            return 1.0 if traits.plain_sgd else math.sqrt(signal**2 + traits.noise * effective / n_rollouts)

        eta = params.step_size * (1 + params.early_boost * math.exp(-self.n_updates / params.early_boost_updates))
        eta /= self.reference_signal / norm(self.reference_signal, self.reference_effective)
        eta /= 1 + self.direct_advantage * traits.directness

        signal = sum(gradients.values()) / n_rollouts
        batch_norm = norm(signal, n_effective / n_rollouts)
        step = eta * signal / batch_norm
        self.theta += (1 - traits.directness) * step
        self.progress += step

        for prompt, gradient in gradients.items():
            self.learned[prompt] += traits.directness * eta * gradient * self.n_prompts / n_rollouts / batch_norm

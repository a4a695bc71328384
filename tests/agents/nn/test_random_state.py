"""The state of CUDA's generators is stored only if CUDA is in use, and restored only for the GPUs that exist."""

import pytest
import torch

from allocenv.agents.nn.random_state import get_rng_state, set_rng_state


@pytest.fixture
def pretend_gpus(monkeypatch):
    """Put generators of the CPU under torch's own functions for CUDA. Return a list that records each start of CUDA."""

    def pretend(n_gpus, is_started):
        starts = [True] if is_started else []
        monkeypatch.setattr(torch.cuda, "is_available", lambda: True)
        monkeypatch.setattr(torch.cuda, "default_generators", tuple(torch.Generator() for _ in range(n_gpus)))
        for module in (torch.cuda, torch.cuda.random):
            monkeypatch.setattr(module, "device_count", lambda: n_gpus)
            monkeypatch.setattr(module, "is_initialized", lambda: bool(starts), raising=False)
            monkeypatch.setattr(module, "_lazy_init", lambda: starts.append(True))
        return starts

    return pretend


def test_a_run_on_the_cpu_does_not_start_cuda_even_with_a_state_that_has_its_generators(pretend_gpus):
    pretend_gpus(2, is_started=True)
    state_with_gpus = get_rng_state()
    starts = pretend_gpus(1, is_started=False)

    set_rng_state(state_with_gpus)

    assert "cuda" not in get_rng_state()
    assert not starts


def test_the_generators_of_the_remaining_gpus_are_restored(pretend_gpus):
    pretend_gpus(2, is_started=True)
    torch.cuda.default_generators[0].manual_seed(7)
    state = get_rng_state()
    pretend_gpus(1, is_started=True)

    set_rng_state(state)

    assert torch.cuda.default_generators[0].initial_seed() == 7

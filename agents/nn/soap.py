"""The optimiser SOAP: Adam, in the eigenbasis of each weight matrix's gradient covariance.

Adam scales each weight's gradient by itself. SOAP first rotates a layer's gradient so that its rows, and its columns,
are uncorrelated, takes Adam's step there, and rotates the step back.

It departs from the paper in three ways, which suit small networks that take only a few hundred steps. The bases are
exact eigenvectors, and not one step of a power iteration. They are also renewed after the first few steps. And Adam's
`eps` is relative to the size of a matrix's gradient.

The SOAP of `pytorch-optimizer` 4.1 and of `heavyball` 3.2 learn as well, but their steps are slower, and the first does
not resume bit for bit.

Source: Vyas et al., "SOAP: Improving and Stabilizing Shampoo using Adam", ICLR 2025, algorithm 3.
"""

from collections.abc import Iterable
from inspect import unwrap
from typing import Any

import torch
from torch import Tensor

FIRST_RENEWALS = (1, 2, 4)  # the steps after which the bases are renewed, besides every `renew_every`
MAX_ROTATED_SIZE = 512  # a longer side keeps its axes, since finding eigenvectors takes cubic time
MAX_OUTPUTS = 2  # a matrix with more rows belongs to a hidden layer
TINY = 1e-30

#: The state of one parameter, which is taken as a matrix [M, N]:
#:   step: the number of steps so far.
#:   mean, square: Adam's moments of the rotated gradient, [M, N].
#:   row_covariance, row_basis: [M, M], if that side is rotated. The columns of a basis are its vectors.
#:   column_covariance, column_basis: [N, N], likewise.
State = dict[str, Any]


class SOAP(torch.optim.Optimizer):
    """SOAP for the weight matrices, and Adam for vectors such as biases.

    Args:
        params: the parameters, or groups of them.
        lr: the learning rate.
        betas: the decay of the mean gradient, and that of its square and its covariances.
        damping: what is added to the size of each rotated gradient, as a fraction of their mean. Without it, rounding
            errors would become full steps in the directions that have no gradient.
        renew_every: the number of steps between two renewals of the bases.
        weight_decay: as in AdamW, for the matrices of hidden layers.
    """

    # Torch wraps these methods to hide them from its compiler. The wrappers import that compiler, which takes seconds.
    add_param_group = unwrap(torch.optim.Optimizer.add_param_group)
    zero_grad = unwrap(torch.optim.Optimizer.zero_grad)
    state_dict = unwrap(torch.optim.Optimizer.state_dict)
    load_state_dict = unwrap(torch.optim.Optimizer.load_state_dict)

    def __init__(
        self,
        params: Iterable[Any],
        lr: float = 1e-2,
        betas: tuple[float, float] = (0.9, 0.99),
        damping: float = 1e-3,
        renew_every: int = 10,
        weight_decay: float = 0.0,
    ) -> None:
        defaults = {"lr": lr, "betas": betas, "damping": damping, "renew_every": renew_every}
        super().__init__(params, {**defaults, "weight_decay": weight_decay})

    @torch.no_grad()
    def step(self) -> None:  # type: ignore[override]
        """Update each parameter that has a gradient."""
        for group in self.param_groups:
            for parameter in group["params"]:
                if parameter.grad is not None and parameter.numel() > 0:
                    self._update(parameter, parameter.grad, group)

    def _update(self, parameter: Tensor, gradient: Tensor, group: dict[str, Any]) -> None:
        is_matrix = gradient.ndim >= 2
        if is_matrix:
            gradient = gradient.flatten(1)

        state = self.state[parameter]
        if not state:
            state.update(_initial_state(gradient))
        state["step"] += 1
        step = state["step"]
        mean_decay, square_decay = group["betas"]

        rotated = _rotate(gradient, state)
        state["mean"].lerp_(rotated, 1 - mean_decay)
        state["square"].lerp_(rotated.square(), 1 - square_decay)

        size = state["square"].sqrt()
        size.add_(size.mean(), alpha=group["damping"]).add_(TINY)
        direction = _rotate_back(state["mean"] / size, state)

        bias_correction = (1 - square_decay**step) ** 0.5 / (1 - mean_decay**step)
        parameter.sub_(direction.view_as(parameter), alpha=group["lr"] * bias_correction)

        if group["weight_decay"] and is_matrix and len(parameter) > MAX_OUTPUTS:
            parameter.mul_(1 - group["lr"] * group["weight_decay"])

        if is_matrix:
            _update_covariances(state, gradient, square_decay)
            if step in FIRST_RENEWALS or step % group["renew_every"] == 0:
                _renew_bases(state)


def _initial_state(gradient: Tensor) -> State:
    state: State = {"step": 0, "mean": torch.zeros_like(gradient), "square": torch.zeros_like(gradient)}
    if gradient.ndim < 2:
        return state

    for side, length in zip(("row", "column"), gradient.shape, strict=True):
        if 1 < length <= MAX_ROTATED_SIZE:
            state[f"{side}_covariance"] = gradient.new_zeros(length, length)
            state[f"{side}_basis"] = torch.eye(length, dtype=gradient.dtype).to(gradient.device)
    return state


def _rotate(matrix: Tensor, state: State) -> Tensor:
    if "row_basis" in state:
        matrix = state["row_basis"].T @ matrix
    if "column_basis" in state:
        matrix = matrix @ state["column_basis"]
    return matrix


def _rotate_back(matrix: Tensor, state: State) -> Tensor:
    if "row_basis" in state:
        matrix = state["row_basis"] @ matrix
    if "column_basis" in state:
        matrix = matrix @ state["column_basis"].T
    return matrix


def _update_covariances(state: State, gradient: Tensor, decay: float) -> None:
    if "row_basis" in state:
        state["row_covariance"].addmm_(gradient, gradient.T, beta=decay)
    if "column_basis" in state:
        state["column_covariance"].addmm_(gradient.T, gradient, beta=decay)


def _renew_bases(state: State) -> None:
    """Replace the bases by the eigenvectors of the covariances, and carry both moments over to them.

    The entries of a rotated gradient are taken to be independent, so their squares mix by the squares of a rotation.
    """
    if "row_basis" in state:
        basis = _eigenvectors(state["row_covariance"])
        rotation = basis.T @ state["row_basis"]
        state["mean"] = rotation @ state["mean"]
        state["square"] = rotation.square() @ state["square"]
        state["row_basis"] = basis

    if "column_basis" in state:
        basis = _eigenvectors(state["column_covariance"])
        rotation = state["column_basis"].T @ basis
        state["mean"] = state["mean"] @ rotation
        state["square"] = state["square"] @ rotation.square()
        state["column_basis"] = basis


def _eigenvectors(covariance: Tensor) -> Tensor:
    """Return the eigenvectors as columns.

    They are found in double precision, since a covariance is often nearly singular, and on the CPU, where small ones
    are faster. They are laid out as a checkpoint stores them, since the layout changes how products are rounded.
    """
    matrix = covariance.cpu().double().nan_to_num(0.0, 0.0, 0.0)  # the policy reports a diverged training
    vectors: Tensor = torch.linalg.eigh(matrix / (matrix.trace() + TINY)).eigenvectors
    return vectors.to(covariance.dtype).contiguous().to(covariance.device)

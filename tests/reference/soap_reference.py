"""SOAP for one matrix, in NumPy and double precision. The mean gradient is kept unrotated, as in the paper."""

import numpy as np


def soap_steps(gradients, lr, betas, damping, renewals):
    """Return the change of the weights after each of the gradients [M, N]. `renewals` are the steps with new bases."""
    n_rows, n_columns = gradients[0].shape
    left, right = np.eye(n_rows), np.eye(n_columns)
    row_covariance, column_covariance = np.zeros_like(left), np.zeros_like(right)
    mean, square = np.zeros((2, n_rows, n_columns))
    beta1, beta2 = betas

    changes = []
    for step, gradient in enumerate(gradients, start=1):
        mean = beta1 * mean + (1 - beta1) * gradient
        square = beta2 * square + (1 - beta2) * (left.T @ gradient @ right) ** 2

        size = np.sqrt(square / (1 - beta2**step))
        direction = left.T @ (mean / (1 - beta1**step)) @ right / (size + damping * size.mean())
        changes.append(-lr * left @ direction @ right.T)

        row_covariance = beta2 * row_covariance + gradient @ gradient.T
        column_covariance = beta2 * column_covariance + gradient.T @ gradient
        if step in renewals:
            new_left = np.linalg.eigh(row_covariance).eigenvectors
            new_right = np.linalg.eigh(column_covariance).eigenvectors
            square = (new_left.T @ left) ** 2 @ square @ (right.T @ new_right) ** 2
            left, right = new_left, new_right
    return changes

"""Online prediction of a page's value: the microseconds saved by keeping it on the fastest device.

Each slot on that device costs rent, as in Whittle's index for restless bandits (1988). Training labels are:

- If the page is accessed again: its part of the time saved on that request, minus the rent until then, plus its value
  after the access. The last term is capped at a multiple of the promotion cost, because an absent page could still be
  promoted at that point.
- If it is not accessed for a while: its value at the end of the wait (at least zero, since it could be evicted),
  minus the rent.

A single MLP learns these labels by temporal differences (Sutton 1988) for several views. A view is a (rent, bound)
pair, and both are network inputs. Time is measured in page accesses.
"""

from typing import Annotated, NamedTuple

import numpy as np

from allocenv.core import Array, LongArray
from allocenv.core.arrays import allocate_arrays
from allocenv.jit import inlined, kernel
from allocenv.jit.random import KernelRng, next_bits
from allocenv.problems.storage.solvers.foresight.history import FEATURES, MAX_INTERVAL, History, write_page_features
from allocenv.problems.storage.solvers.mlp import Network, adam_step, backward, forward, new_network


class View(NamedTuple):
    """One definition of a page's value."""

    rent: float  # cost of holding a slot for `capacity` page accesses, in units of the saving per access
    bound: float  # cap on a page's value after its next access, relative to the most cautious rule's threshold


VIEWS = (
    View(rent=0.05, bound=2.0),
    View(rent=0.2, bound=2.0),
    View(rent=0.2, bound=0.5),  # more precise near the decision threshold, and coarser for frequently used pages
)

HORIZON = 12.0  # in multiples of the fastest device's capacity; see `Predictor.horizon`
LABEL_DELAY = 1.5  # in multiples of the fastest device's capacity
MAX_PENDING = 1 << 16  # samples waiting for a label
MAX_LABELLED = 1 << 16  # samples kept for training
MIN_LABELLED = 2_000  # samples required before the predictor is used
STALE_AGE_GROWTH = 0.25  # a prediction is refreshed once the page's age has grown by this fraction

HIDDEN_SIZES = (24, 24)
BATCH_SIZE = 64
LEARNING_RATE = 2e-3
LEARNING_RATE_HALVING_STEPS = 2_000.0
MIN_LEARNING_RATE_FRACTION = 0.1
MAX_ERROR = 20.0  # larger errors are clipped, as in the Huber loss
AVERAGING_HALVING_STEPS = 10.0  # the acting weights are a moving average of the training weights, with a decaying rate
MIN_AVERAGING_RATE = 0.005

NO_SAMPLE = -1
NEVER_PREDICTED = -2 * MAX_INTERVAL  # earlier than any page's last access


class PendingSamples(NamedTuple):
    """A FIFO ring buffer of up to Q samples that wait for their label."""

    features: Annotated[Array, "Q F"]
    page: Annotated[LongArray, "Q"]
    view_index: Annotated[LongArray, "Q"]
    time: Annotated[LongArray, "Q"]  # when the sample was taken
    label: Annotated[Array, "Q"]  # NaN until the page is accessed again
    older: Annotated[LongArray, "Q"]  # the previous sample of the same page, or NO_SAMPLE
    newest: Annotated[LongArray, "M"]  # the newest sample of each page since its last access, or NO_SAMPLE
    n_added: Annotated[LongArray, "1"]
    n_removed: Annotated[LongArray, "1"]


class Predictor(NamedTuple):
    """The network with its samples, and the latest predictions for M pages in V views."""

    network: Network
    pending: PendingSamples
    horizon: float  # an eviction this far in the future is discounted by 1/e
    label_delay: float  # the time from taking a sample to labelling it
    unit_us: float  # microseconds per unit of network output

    rent_us: Annotated[Array, "V"]  # the rent per slot and page access
    bound: Annotated[Array, "V"]  # cap on a page's value after its next access, in multiples of the promotion cost
    view_features: Annotated[Array, "V 2"]

    features: Annotated[Array, "R F"]  # a ring buffer of labelled samples
    labels: Annotated[Array, "R"]
    n_labelled: Annotated[LongArray, "1"]  # including the samples that have been overwritten

    value_us: Annotated[Array, "V M"]
    predicted_at: Annotated[LongArray, "V M"]  # the time of each prediction, or NEVER_PREDICTED


def new_predictor(
    n_pages: int, capacity: int, unit_us: float, max_caution: float, rng: np.random.Generator, n_views: int = len(VIEWS)
) -> Predictor:
    """Return an untrained predictor.

    Args:
        n_pages: the number of pages in the trace.
        capacity: the capacity of the fastest device, in pages.
        unit_us: the time saved by one access on the fastest device.
        max_caution: the saving that the most cautious rule requires, as a multiple of the promotion cost.
        rng: the generator for the initial weights.
        n_views: the number of views to learn, taken from the start of `VIEWS`.
    """
    views = np.array(VIEWS[:n_views])
    rents, bounds = views.T
    layer_sizes = np.array([len(FEATURES), *HIDDEN_SIZES, 1], np.int64)

    predictor = allocate_arrays(Predictor, V=n_views, M=n_pages, F=len(FEATURES), R=MAX_LABELLED)._replace(
        network=new_network(layer_sizes, rng),
        pending=allocate_arrays(PendingSamples, M=n_pages, F=len(FEATURES), Q=MAX_PENDING),
        horizon=HORIZON * capacity,
        label_delay=LABEL_DELAY * capacity,
        unit_us=unit_us,
        rent_us=rents * unit_us / capacity,
        bound=bounds * max_caution,
        view_features=np.log(views) / 4,
    )
    restart_predictor(predictor)
    return predictor


def restart_predictor(predictor: Predictor) -> None:
    """Drop the pending samples and cached predictions for a new history, keeping the weights and training data."""
    predictor.pending.n_added[0] = 0
    predictor.pending.n_removed[0] = 0
    predictor.pending.newest[:] = NO_SAMPLE
    predictor.predicted_at[:] = NEVER_PREDICTED


@inlined
def is_ready(predictor: Predictor) -> bool:
    """Return whether enough samples have been labelled to use the predictor."""
    return bool(predictor.n_labelled[0] >= MIN_LABELLED)


@inlined
def page_value(predictor: Predictor, history: History, page: int, view: int) -> float:
    """Return a page's value. The cached prediction is refreshed if the page has been accessed or has aged a lot."""
    now = history.clock[0]
    last_access = history.last_access[page]
    predicted_at = predictor.predicted_at[view, page]

    if predicted_at < last_access or now - predicted_at > STALE_AGE_GROWTH * (predicted_at - last_access + 1):
        predictor.value_us[view, page] = _predict(predictor, history, page, view)
        predictor.predicted_at[view, page] = now

    value_us: float = predictor.value_us[view, page]
    return value_us


@kernel
def _predict(predictor: Predictor, history: History, page: int, view: int) -> float:
    network = predictor.network
    write_page_features(history, page, predictor.view_features[view], network.activations)
    forward(network.sizes, network.acting_weights, network.preactivations, network.activations)

    output: float = network.activations[network.activations.size - 1]
    return predictor.unit_us * output


@inlined
def samples_are_due(predictor: Predictor, history: History) -> bool:
    """Return whether it is time for two more samples. The rate keeps the pending buffer about half full."""
    pending = predictor.pending
    capacity = pending.page.size
    n_added = pending.n_added[0]
    if n_added - pending.n_removed[0] + 2 > capacity:
        return False

    time_since_last = history.clock[0] - pending.time[(n_added - 1) % capacity]
    return bool(n_added == 0 or time_since_last * capacity > 4 * predictor.label_delay)


@kernel
def add_sample(predictor: Predictor, history: History, page: int, view: int) -> None:
    """Store the current features of a page, to learn its value in a view. Check `samples_are_due` first."""
    pending = predictor.pending
    sample = pending.n_added[0] % pending.page.size
    pending.n_added[0] += 1

    write_page_features(history, page, predictor.view_features[view], pending.features[sample])
    pending.page[sample] = page
    pending.view_index[sample] = view
    pending.time[sample] = history.clock[0]
    pending.label[sample] = np.nan

    pending.older[sample] = pending.newest[page]
    pending.newest[page] = sample


@kernel
def label_accessed_pages(
    predictor: Predictor, history: History, first_page: int, n_pages: int, saved_us: float, promotion_us: float
) -> None:
    """Label the pending samples for the pages in the request that `history` has just recorded.

    Args:
        saved_us: the time that the request saves on the fastest device.
        promotion_us: the cost of moving its pages there; negative for a write that is faster there.
    """
    pending = predictor.pending

    for page in range(first_page, first_page + n_pages):
        sample = pending.newest[page]
        while sample != NO_SAMPLE:
            view = pending.view_index[sample]
            rent_us = predictor.rent_us[view] * (history.clock[0] - pending.time[sample])
            value_us = saved_us / n_pages - rent_us

            if is_ready(predictor):
                later_value_us = max(page_value(predictor, history, page, view), 0.0)
                bound_us = max(predictor.bound[view] * promotion_us, promotion_us) / n_pages
                value_us += min(later_value_us, bound_us)

            pending.label[sample] = value_us / predictor.unit_us
            sample = pending.older[sample]

        pending.newest[page] = NO_SAMPLE


@kernel
def collect_samples(predictor: Predictor, history: History) -> None:
    """Move samples that have waited long enough to the training data, labelling any whose page was not accessed."""
    pending = predictor.pending

    while pending.n_removed[0] < pending.n_added[0]:
        sample = pending.n_removed[0] % pending.page.size
        waiting_time = history.clock[0] - pending.time[sample]
        if waiting_time < predictor.label_delay:
            break

        label = pending.label[sample]
        if np.isnan(label):
            page = pending.page[sample]
            view = pending.view_index[sample]
            _unlink_oldest(pending, page, sample)
            later_value_us = max(page_value(predictor, history, page, view), 0.0) if is_ready(predictor) else 0.0
            label = (later_value_us - predictor.rent_us[view] * waiting_time) / predictor.unit_us

        index = predictor.n_labelled[0] % predictor.labels.size
        for k in range(predictor.features.shape[1]):
            predictor.features[index, k] = pending.features[sample, k]
        predictor.labels[index] = label
        predictor.n_labelled[0] += 1
        pending.n_removed[0] += 1


@inlined
def _unlink_oldest(pending: PendingSamples, page: int, oldest: int) -> None:
    """Remove a page's oldest sample from the list of its samples."""
    sample = pending.newest[page]
    if sample == oldest:
        pending.newest[page] = NO_SAMPLE
        return

    while pending.older[sample] != oldest:
        sample = pending.older[sample]
    pending.older[sample] = NO_SAMPLE


@kernel
def train_step(predictor: Predictor, rng: KernelRng) -> None:
    """Take one Adam step on a batch of labelled samples, and update the acting weights."""
    network = predictor.network
    output = network.activations.size - 1
    n_samples = min(predictor.n_labelled[0], predictor.labels.size)

    for _ in range(BATCH_SIZE):
        sample = next_bits(rng) % n_samples
        for k in range(predictor.features.shape[1]):
            network.preactivations[k] = predictor.features[sample, k]
            network.activations[k] = predictor.features[sample, k]
        forward(network.sizes, network.training_weights, network.preactivations, network.activations)

        error = network.activations[output] - predictor.labels[sample]
        network.deltas[output] = min(max(error, -MAX_ERROR), MAX_ERROR) / BATCH_SIZE
        backward(network, 0, 1)

    decay = 1.0 / (1.0 + network.n_steps[0] / LEARNING_RATE_HALVING_STEPS)
    adam_step(network, LEARNING_RATE * max(MIN_LEARNING_RATE_FRACTION, decay))

    averaging_rate = max(MIN_AVERAGING_RATE, 1.0 / (1.0 + network.n_steps[0] / AVERAGING_HALVING_STEPS))
    for i in range(network.acting_weights.size):
        network.acting_weights[i] += averaging_rate * (network.training_weights[i] - network.acting_weights[i])

"""Find the lowest price at which the agent of `service.py` keeps a limit on lost sales, beside a heuristic.

Run it with `python find_price.py`, after `allocenv train service:Service/cma_es`.
"""

import allocenv
from allocenv.examples.inventory import base_stock

PROBLEM = "service:Service"
RUN = "runs/service.Service/cma_es"
LIMIT = 25  # lost sales in an episode, on average
N_INSTANCES = 1000


def play_agent(price, instances):
    problem = allocenv.make_problem(PROBLEM, lowest_price=price, highest_price=price)
    return allocenv.evaluate(problem, RUN, against=[], instances=instances, limit=N_INSTANCES, progress=False)


def play_heuristic(level, instances):
    def order_up_to(store, view):
        """Treat a level of 29.3 as 30 in three of ten periods, and as 29 in the others."""
        return base_stock(store, view, level=int(level + store.period % 10 / 10), cap=6)

    return allocenv.evaluate(PROBLEM, against=[order_up_to], instances=instances, limit=N_INSTANCES, progress=False)


def mean_and_margin(results, metric):
    """Return the mean of a metric, and half the width of its 95% confidence interval."""
    values = results.to_pandas(per_instance=True)[f"metric_{metric}"]
    return values.mean(), 1.96 * values.sem()


def lowest_setting(play, low, high):
    """Return the lowest setting at which the whole interval of the lost sales is below the limit."""

    def keeps_limit(setting):
        lost, margin = mean_and_margin(play(setting, "validation"), "lost")
        print(f"trying {setting:.2f}: lost {lost:.1f} ± {margin:.1f}")
        return lost + margin <= LIMIT

    if not keeps_limit(high):
        raise ValueError(f"Even {high} does not keep the limit of {LIMIT}.")

    for _ in range(7):
        middle = (low * high) ** 0.5
        low, high = (low, middle) if keeps_limit(middle) else (middle, high)
    return high


def main():
    for name, play, low, high in [("agent", play_agent, 2, 60), ("heuristic", play_heuristic, 25, 30)]:
        setting = lowest_setting(play, low, high)
        results = play(setting, "test")
        held, held_margin = mean_and_margin(results, "held")
        lost, lost_margin = mean_and_margin(results, "lost")
        print(f"{name} at {setting:.2f}: held {held:.0f} ± {held_margin:.0f}, lost {lost:.1f} ± {lost_margin:.1f}")


if __name__ == "__main__":
    main()

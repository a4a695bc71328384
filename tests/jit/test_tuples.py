"""Our NamedTuples are passed by address, and nothing changes for other code that uses numba."""

import sys
from typing import NamedTuple

import numba
import numpy as np
import pytest

from allocenv.jit import by_address, direct, kernel
from allocenv.jit.tuples import TupleAddress
from tests.support.processes import environment_with_cache, run_python


@by_address
class Prices(NamedTuple):
    per_item: np.ndarray
    tax: float


@by_address
class Shop(NamedTuple):
    stock: np.ndarray  # [rows, items]
    prices: Prices
    discounts: tuple[float, float]
    is_open: bool


def make_shop(tax=0.5):
    return Shop(np.arange(6, dtype=np.int32).reshape(2, 3), Prices(np.array([1.0, 10.0, 100.0]), tax), (0.0, 4.0), True)


@kernel
def price_of(prices, item):
    per_item, tax = prices
    return per_item[item] * (1 + tax)


@kernel
def sell_all(shop, row):
    revenue = -shop.discounts[row]
    for item in range(shop.stock.shape[1]):
        if shop[-1]:
            revenue += shop.stock[row, item] * price_of(shop.prices, item)
            shop.stock[row, item] = 0
    return revenue


@kernel
def tax_of(shop):
    return shop.prices.tax


@kernel
def price_with_and_without_tax(prices):
    return price_of(prices, 1), price_of(Prices(prices.per_item, 0.0), 1)


def test_a_kernel_reads_every_kind_of_field_and_writes_into_the_arrays():
    shop = make_shop()

    assert isinstance(numba.typeof(shop), TupleAddress)
    assert sell_all(shop, 1) == (3 + 40 + 500) * 1.5 - 4
    assert shop.stock.tolist() == [[0, 1, 2], [0, 0, 0]]


def test_each_call_sees_its_own_tuple_even_in_a_kernel_small_enough_to_be_inlined():
    unchecked = direct(tax_of, make_shop())

    assert [tax_of(make_shop(tax)) for tax in (0.1, 0.2)] == [0.1, 0.2]
    assert [unchecked(make_shop(tax)) for tax in (0.3, 0.4)] == [0.3, 0.4]


def test_a_helper_takes_a_tuple_from_python_and_one_that_a_kernel_has_built():
    assert price_with_and_without_tax(make_shop().prices) == (15.0, 10.0)


def test_a_users_function_may_allocate_and_return_the_tuple_or_its_arrays():
    @numba.njit
    def parts(shop):
        return shop.prices, shop.stock[1], shop.prices.per_item * 2

    shop = make_shop()
    references_before = [sys.getrefcount(part) for part in (shop.prices, shop.stock, shop.prices.per_item)]

    prices, second_row, doubled = parts(shop)
    assert prices is shop.prices
    assert np.shares_memory(second_row, shop.stock)
    assert doubled.tolist() == [2.0, 20.0, 200.0]

    del prices, second_row
    assert [sys.getrefcount(part) for part in (shop.prices, shop.stock, shop.prices.per_item)] == references_before


def test_a_tuple_can_be_a_constant_of_a_function():
    prices = make_shop().prices

    assert numba.njit(lambda item: prices.per_item[item] + prices.tax)(2) == 100.5


# It prints the result, the types and the instructions of a function that knows nothing of allocenv.
OTHER_CODE = """
import re, sys
from typing import NamedTuple
import numba
import numpy as np

if sys.argv[1] == "with":
    import allocenv
    env = allocenv.make("voting")
    env.reset(seed=0)
    env.action_space.seed(0)
    env.step(env.action_space.sample())

class State(NamedTuple):
    used: np.ndarray
    scale: int

@numba.njit
def helper(state, index):
    return state.used[index] * state.scale

@numba.njit
def total(state, factor):
    return state, helper(state, np.int32(-1)) * factor

state = State(np.arange(4, dtype=np.int32), 3)
print(total(state, np.float32(0.5)), total.nopython_signatures, helper.nopython_signatures)

code = total.inspect_llvm(total.signatures[0])
print(re.findall(r"^ +(?:%\\S+ = )?([a-z]+) ", code, re.M))
"""


@pytest.mark.long
@pytest.mark.parametrize("plain", ["0", pytest.param("1", marks=pytest.mark.slow)], ids=["dispatcher", "fallback"])
def test_other_code_is_compiled_as_if_allocenv_were_not_there(plain, tmp_path):
    script = tmp_path / "other_code.py"
    script.write_text(OTHER_CODE)
    environment = environment_with_cache(tmp_path, ALLOCENV_PLAIN_NUMBA=plain)

    without_allocenv = run_python(script, "without", environment=environment)
    with_allocenv = run_python(script, "with", environment=environment)

    assert "4.5" in without_allocenv
    assert "'load'" in without_allocenv
    assert with_allocenv == without_allocenv

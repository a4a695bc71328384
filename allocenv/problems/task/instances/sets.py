"""The named sets of instances for evaluation and tuning."""

from allocenv.core.instances.instance_sets import SAMPLED_SETS, TEST

VERSION = 1  # incremented whenever the contents of a set change

# Training episodes are seeded with [seed, row], both small numbers, so they never draw these instances.
HELD_OUT_SEED = 910_000
TUNING_SEED = 920_000  # of the instances on which the rules are tuned
N_HELD_OUT = 200  # methods differ by about 1%, and instances by far more

PUBLISHED = "published"
SAN_FRANCISCO = "san_francisco"
SAN_FRANCISCO_FOLDER = "task/san_francisco"  # in the data folder

# name -> description, for `allocenv list task`
INSTANCE_SETS = SAMPLED_SETS | {
    TEST: f"{N_HELD_OUT} held-out instances, generated with the problem's parameters; or those of `source`",
    PUBLISHED: "the published instance of the preset",
    SAN_FRANCISCO: "12 days of San Francisco's fire and ambulance calls, in minutes, under the plain rules",
}
ORIGINS = {SAN_FRANCISCO: "recorded calls, simulated fleet"}

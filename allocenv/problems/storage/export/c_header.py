"""A placement policy as a C header without dependencies."""

import re
from string import Template

from allocenv.problems.storage.export.policy import PlacementPolicy

C_IDENTIFIER = re.compile(r"[A-Za-z][A-Za-z0-9_]{0,30}")
# Whatever could end a comment: unprintable characters, comment marks, backslashes and trigraphs.
UNSAFE_IN_COMMENT = re.compile(r"[^ -~]|[*/]{2}|\\|\?\?")

HEADER = Template("""\
/* $name.h: where to place the blocks of a request. Made by allocenv; do not edit.
 *
 * C99, integers only: no heap, no floating point and no libraries, so it can be used in a driver. Trained on
 * $origin
 * On other devices or capacities it may be slower than using no policy; retrain it for them.
 *
 *     ${name}_tier tier = ${name}_tier_of(capacity);      // capacity of the fastest device, in pages
 *     ${name}_page page = ${name}_new_page(device);       // 8 bytes per page
 *
 *     now++;                                              // counts requests
 *     device = ${name}_place(&tier, free_pages, now, page, pages_of_request, is_write);
 *     if (is_write || device < ${name}_device(page))      // reads only move pages to a faster device
 *         page = ${name}_moved(page, device, now);        // for each page of the request
 *     page = ${name}_touched(page, now);                  // for each page of the request, always
 *
 * Pass the request's first page to ${name}_place. Devices are numbered from 0, the fastest.
 * When a device is full, its least recently used pages move to the next slower one.
 */
#ifndef ${NAME}_H
#define ${NAME}_H

#ifdef __KERNEL__
#include <linux/types.h>
#else
#include <stdint.h>
#endif

#define ${NAME}_DEVICES $devices
#define ${NAME}_FEATURES $features

/* Choose a device from the binned features: type, size, access interval, accesses, free fraction, device and move
 * interval. Scores are relative to device 0. */
static inline int ${name}_decide($parameters)
{
    int32_t score, best_score = 0;
    int best = 0;
$scores
    return best;
}

static inline int ${name}_choose(const uint8_t bins[${NAME}_FEATURES])
{
    return ${name}_decide($all_bins);
}

/* Page metadata. Bits 0-2: device; 3: ever moved; 4-20: access count; 21-41: time of last move; 42-63: time of last
 * access. Times are the low bits of the request counter and wrap around: a page idle for over four million requests
 * can look recent, unless ${name}_refreshed is called for every page at least once per million requests. */
typedef struct {
    uint64_t bits;
} ${name}_page;

#define ${NAME}_MOVE_MASK 0x1fffffu
#define ${NAME}_ACCESS_MASK 0x3fffffu
#define ${NAME}_COUNT_MASK 0x1ffffu

static inline ${name}_page ${name}_packed(int device, uint32_t moved, uint32_t count, uint32_t move, uint32_t access)
{
    ${name}_page page;
    page.bits = (uint64_t)device | (uint64_t)moved << 3 | (uint64_t)count << 4
                | (uint64_t)(move & ${NAME}_MOVE_MASK) << 21 | (uint64_t)access << 42;
    return page;
}

static inline int ${name}_device(${name}_page page)
{
    return (int)(page.bits & 7);
}

static inline uint32_t ${name}_was_moved(${name}_page page)
{
    return (uint32_t)(page.bits >> 3) & 1;
}

static inline uint32_t ${name}_count(${name}_page page)
{
    return (uint32_t)(page.bits >> 4) & ${NAME}_COUNT_MASK;
}

static inline uint32_t ${name}_since_move(${name}_page page, uint32_t now)
{
    return (now - (uint32_t)(page.bits >> 21)) & ${NAME}_MOVE_MASK;
}

static inline uint32_t ${name}_since_access(${name}_page page, uint32_t now)
{
    return (now - (uint32_t)(page.bits >> 42)) & ${NAME}_ACCESS_MASK;
}

static inline int ${name}_is_new(${name}_page page)
{
    return ${name}_count(page) == 0;
}

static inline ${name}_page ${name}_new_page(int device)
{
    return ${name}_packed(device, 0, 0, 0, 0);
}

static inline ${name}_page ${name}_touched(${name}_page page, uint32_t now)
{
    uint32_t count = ${name}_count(page);
    return ${name}_packed(${name}_device(page), ${name}_was_moved(page),
                          count < ${NAME}_COUNT_MASK ? count + 1 : count, (uint32_t)(page.bits >> 21), now);
}

static inline ${name}_page ${name}_moved(${name}_page page, int device, uint32_t now)
{
    if (device == ${name}_device(page))
        return page;
    return ${name}_packed(device, 1, ${name}_count(page), now, (uint32_t)(page.bits >> 42));
}

static inline ${name}_page ${name}_refreshed(${name}_page page, uint32_t now)
{
    uint32_t old = ${NAME}_ACCESS_MASK >> 1;
    uint32_t moved = ${name}_was_moved(page) && ${name}_since_move(page, now) <= ${NAME}_MOVE_MASK >> 1;
    uint32_t access = ${name}_since_access(page, now) > old ? now - old : (uint32_t)(page.bits >> 42);
    return ${name}_packed(${name}_device(page), moved, ${name}_count(page), (uint32_t)(page.bits >> 21), access);
}

/* The free-page counts at which the fastest device is one eighth free, two eighths free, and so on. */
typedef struct {
    uint32_t at_least[7];
} ${name}_tier;

static inline ${name}_tier ${name}_tier_of(uint32_t capacity)
{
    ${name}_tier tier;
    int k;
    for (k = 0; k < 7; k++)
        tier.at_least[k] = (uint32_t)(((uint64_t)capacity * (uint32_t)(k + 1) + 7) / 8);
    return tier;
}

/* The base-2 logarithm, rounded down, of a value of at least 1. */
static inline uint32_t ${name}_log2(uint32_t value)
{
#if defined(__GNUC__)
    return 31u ^ (uint32_t)__builtin_clz(value);
#else
    uint32_t exponent = 0;
    while (value >>= 1)
        exponent++;
    return exponent;
#endif
}

/* One bin per power of two: 0 for one page, 1 from 2, up to 7 from 128. */
static inline uint32_t ${name}_size_bin(uint32_t pages)
{
    uint32_t bin = ${name}_log2(pages | 1);
    return bin < 7 ? bin : 7;
}

/* The value itself below 8, then four bins per power of two, up to 63 for the maximum count. */
static inline uint32_t ${name}_count_bin(uint32_t value)
{
    uint32_t octave = ${name}_log2(value | 4) - 2;
    return 4 * octave + (value >> octave);
}

/* The same for an interval, at most 63. */
static inline uint32_t ${name}_long_bin(uint32_t value)
{
    uint32_t bin = ${name}_count_bin(value);
    return bin < 63 ? bin : 63;
}

static inline uint32_t ${name}_free_bin(const ${name}_tier *fastest, uint32_t free_pages)
{
    uint32_t bin = 4u * (free_pages >= fastest->at_least[3]);
    bin += 2u * (free_pages >= fastest->at_least[bin + 1]);
    return bin + (free_pages >= fastest->at_least[bin]);
}

/* Choose the device for a request. Call this before ${name}_touched. */
static inline int ${name}_place(const ${name}_tier *fastest, uint32_t free_pages, uint32_t now, ${name}_page page,
                                uint32_t pages, int is_write)
{
    uint32_t access = ${name}_long_bin(${name}_since_access(page, now));
    uint32_t move = ${name}_long_bin(${name}_since_move(page, now));
    return ${name}_decide(is_write != 0, ${name}_size_bin(pages), ${name}_is_new(page) ? 63 : access,
                          ${name}_count_bin(${name}_count(page)), ${name}_free_bin(fastest, free_pages),
                          (uint32_t)${name}_device(page), ${name}_was_moved(page) ? move : 63);
}

#endif
""")


def render_header(policy: PlacementPolicy, name: str = "placement", origin: str = "an unnamed trace") -> str:
    """Return the text of the header.

    Args:
        policy: the policy, whose weights become constants in the code.
        name: a C identifier that prefixes every name in the header.
        origin: a description of the training data, for the header's first comment.

    Raises:
        ValueError: the name is not a C identifier.
    """
    validate_name(name)
    n_features = policy.weights.shape[1]

    return HEADER.substitute(
        name=name,
        NAME=name.upper(),
        origin=UNSAFE_IN_COMMENT.sub("?", origin),
        devices=policy.n_devices,
        features=n_features,
        parameters=", ".join(f"uint32_t b{i}" for i in range(n_features)),
        all_bins=", ".join(f"bins[{i}]" for i in range(n_features)),
        scores=_scoring_statements(policy),
    )


def validate_name(name: str) -> None:
    """Raise ValueError for a name that is not a C identifier."""
    if not C_IDENTIFIER.fullmatch(name):
        raise ValueError(f"Expected a name of up to 31 letters, digits and _, that begins with a letter, got {name!r}.")


def _scoring_statements(policy: PlacementPolicy) -> str:
    """Return C statements that score each slower device and keep the best one, without branches."""
    lines = []
    for device in range(1, policy.n_devices):
        weights = policy.weights[device - 1].tolist()
        terms = "".join(f"\n            + (int32_t)b{i} * {weight}" for i, weight in enumerate(weights))
        lines.append(f"    score = {policy.bias[device - 1]}{terms};")
        lines.append(f"    best = score > best_score ? {device} : best;")
        lines.append("    best_score = score > best_score ? score : best_score;")
    return "\n".join(lines)

/*
 * Which pages belong on a fast device? The policy `admission` of allocenv.
 *
 * A request is admitted if its pages are expected to save 1.5 times what their moves cost. To learn how often pages are
 * used again, the policy sorts accesses into classes, and counts the uses that follow each class. Neighbouring pages
 * are evicted with one I/O if that makes room at a lower cost per page.
 *
 * Call tier_init() once, and then for each request:
 *
 *     enum tier_target target = tier_place(&tier, &request);
 *
 *     while (tier_next_eviction(&tier, &run))
 *         copy_to_slow_device(run);
 *     serve(&request, target);
 *
 * C99 without heap or floating point. The caller must serialise the calls, and keep requests within the volume.
 */
#ifndef TIER_H
#define TIER_H

#include "config.h"

#define TIER_ONE 256 /* uses and fractions are fixed-point numbers */

#define TIER_COUNT_BINS 8
#define TIER_AGE_BINS 6
#define TIER_SIZE_BINS 4
#define TIER_CLASSES (2 * TIER_COUNT_BINS * TIER_AGE_BINS * TIER_SIZE_BINS)

/* Every class starts as if it had seen a few accesses with several uses each, so that new kinds of access get tried. */
#define TIER_PRIOR_ACCESSES 20
#define TIER_PRIOR_USES (TIER_PRIOR_ACCESSES * 3 * TIER_ONE)

#define TIER_MAX_ACCESSES 20000 /* above this, a class's counts are halved, so that older accesses count less */
#define TIER_MAX_USES (255 * TIER_ONE)

struct tier_history {
    uint16_t class_index; /* of the page's last access */
    uint8_t n_uses;       /* saturates */
};

/* What followed the accesses of one class. The eviction age is the time for which an unused page stays. */
struct tier_class {
    uint32_t n_accesses;
    uint32_t n_reused;  /* the accesses that were followed by another within the eviction age */
    uint64_t uses;      /* all uses that followed within that age */
    uint64_t late_uses; /* those that would have needed up to twice that age */
};

struct tier_policy {
    struct tier_class classes[TIER_CLASSES];
};

#include "pages.h"

#include "times.h"

/* Learning how often pages are used again */

/* The age of the least recently used page, extrapolated to a full device. */
static inline uint64_t tier_eviction_age(const struct tier *tier)
{
    if (tier->n_fast == 0)
        return 1u << 30;
    return (uint64_t)tier_age(tier, tier->oldest) * tier->capacity / tier->n_fast;
}

static inline uint16_t tier_classify(const struct tier *tier, const struct tier_request *request, uint32_t page,
                                     uint64_t eviction_age)
{
    uint32_t n_uses = tier->pages[page].history.n_uses;
    uint32_t n_pages = request->pages.count;
    uint64_t age = tier_age(tier, page);

    uint32_t count_bin = 0;
    while (count_bin < TIER_COUNT_BINS - 1 && n_uses + 1 >= 2u << count_bin)
        count_bin++;

    /* These bins count the thresholds that are exceeded. Age bin 0 is for a page's first use. */
    uint32_t size_bin = (n_pages > 2) + (n_pages > 8) + (n_pages > 15);
    uint32_t age_bin = 0;
    if (n_uses > 0)
        age_bin = 1 + (16 * age > eviction_age) + (4 * age > eviction_age) + (age > eviction_age) +
                  (age > 4 * eviction_age);

    uint32_t index = request->is_write;
    index = index * TIER_COUNT_BINS + count_bin;
    index = index * TIER_AGE_BINS + age_bin;
    return (uint16_t)(index * TIER_SIZE_BINS + size_bin);
}

/* The number of uses that are expected to follow an access of this class. */
static inline uint64_t tier_expected_uses(const struct tier_class *stats)
{
    uint64_t uses = (stats->uses + TIER_PRIOR_USES) / (stats->n_accesses + TIER_PRIOR_ACCESSES);

    return uses < TIER_MAX_USES ? uses : TIER_MAX_USES;
}

/* Count an access to a page, and return the number of uses that are expected to follow it. */
static inline uint64_t tier_learn(struct tier *tier, const struct tier_request *request, uint32_t page,
                                  uint64_t eviction_age)
{
    struct tier_history *history = &tier->pages[page].history;
    uint16_t class_index = tier_classify(tier, request, page, eviction_age);
    struct tier_class *previous = &tier->policy.classes[history->class_index];
    struct tier_class *current = &tier->policy.classes[class_index];
    uint64_t expected_uses = tier_expected_uses(current);

    /* The previous access is credited with this use, and with those that are expected to follow it. */
    if (history->n_uses > 0 && tier_age(tier, page) <= eviction_age) {
        previous->n_reused++;
        previous->uses += TIER_ONE + expected_uses;
    } else if (history->n_uses > 0 && tier_age(tier, page) <= 2 * eviction_age) {
        previous->late_uses += TIER_ONE + expected_uses;
    }

    if (++current->n_accesses > TIER_MAX_ACCESSES) {
        current->n_accesses /= 2;
        current->n_reused /= 2;
        current->uses /= 2;
        current->late_uses /= 2;
    }

    history->class_index = class_index;
    if (history->n_uses < 0xff)
        history->n_uses++;
    return expected_uses;
}

/* Eviction */

#define TIER_MUST_STAY (1ull << 48) /* a loss above any real one */

/* The time that a page would still save if it stayed. Pages of the current request and absent ones cannot leave. */
static inline uint64_t tier_loss_ns(const struct tier *tier, uint32_t page)
{
    if (!tier_is_fast(tier, page) || tier_age(tier, page) == 0)
        return TIER_MUST_STAY;

    const struct tier_class *stats = &tier->policy.classes[tier->pages[page].history.class_index];
    uint32_t n_unused = stats->n_accesses > stats->n_reused ? stats->n_accesses - stats->n_reused : 0;
    uint64_t late_uses = stats->late_uses / (n_unused + 2 * TIER_PRIOR_ACCESSES);

    return late_uses * (TIER_SLOW_READ_NS - TIER_FAST_READ_NS) / TIER_ONE;
}

/* Choose the least recently used page and its cheap neighbours. Return the time to move them, plus their losses. */
static inline uint64_t tier_choose_victims(const struct tier *tier, struct tier_run *run)
{
    uint64_t cost_ns = tier_fast_ns(false, 1) + tier_slow_ns(true, 1) + tier_loss_ns(tier, tier->oldest);

    *run = (struct tier_run){ .first = tier->oldest, .count = 1 };
    while (run->count < TIER_MAX_RUN_PAGES) {
        uint64_t left_ns = tier_loss_ns(tier, run->first - 1);
        uint64_t right_ns = tier_loss_ns(tier, run->first + run->count);
        uint64_t extra_ns = TIER_FAST_READ_NEXT_NS + TIER_SLOW_WRITE_NEXT_NS + (left_ns < right_ns ? left_ns : right_ns);

        /* The cheaper neighbour joins only if it lowers the cost per page. */
        if (extra_ns >= TIER_MUST_STAY || extra_ns * run->count >= cost_ns)
            break;

        if (left_ns <= right_ns)
            run->first--;
        run->count++;
        cost_ns += extra_ns;
    }
    return cost_ns;
}

/* If the fast device is over its capacity, return true and the next pages to move to the slow one. */
static inline bool tier_next_eviction(struct tier *tier, struct tier_run *run)
{
    if (tier->n_fast <= tier->capacity)
        return false;

    tier_choose_victims(tier, run);
    tier_unlist_run(tier, *run);
    return true;
}

/* Admission */

/* The expected cost of making room for pages. It fades in with the fourth power of the device's fill level. */
static inline uint64_t tier_room_cost_ns(const struct tier *tier, uint32_t n_pages)
{
    struct tier_run victims;

    if (tier->n_fast == 0)
        return 0;

    uint64_t cost_ns = tier_choose_victims(tier, &victims);
    uint64_t fill = (uint64_t)tier->n_fast * TIER_ONE / tier->capacity;

    cost_ns = cost_ns * n_pages / victims.count;
    for (int power = 0; power < 4; power++)
        cost_ns = cost_ns * fill / TIER_ONE;
    return cost_ns;
}

static inline bool tier_should_admit(const struct tier *tier, const struct tier_request *request, uint64_t uses)
{
    uint32_t n_missing = tier_count_missing(tier, request->pages);

    if (n_missing == 0 || request->pages.count > tier->capacity)
        return false;

    uint64_t slow_ns = tier_slow_ns(request->is_write, n_missing);
    uint64_t fast_ns = tier_fast_ns(request->is_write, request->pages.count);

    if (slow_ns <= fast_ns)
        return false;

    /* A write saves time at once and brings its pages along. A read has to copy them. */
    uint64_t cost_ns = tier_room_cost_ns(tier, n_missing) + (uint64_t)n_missing * TIER_WEAR_NS;
    if (request->is_write)
        uses += TIER_ONE;
    else
        cost_ns += tier_fast_ns(true, n_missing);

    uint64_t gain_ns = uses * (slow_ns - fast_ns) / TIER_ONE;

    return 2 * gain_ns > 3 * cost_ns;
}

/* Decide where a request is served. After TIER_FAST, tier_next_eviction() says how to make room for it. */
static inline enum tier_target tier_place(struct tier *tier, const struct tier_request *request)
{
    struct tier_run run = request->pages;
    uint64_t total_uses = 0;

    tier->now++;

    uint64_t eviction_age = tier_eviction_age(tier);

    for (uint32_t page = run.first; page < run.first + run.count; page++)
        total_uses += tier_learn(tier, request, page, eviction_age);

    enum tier_target target = tier_should_admit(tier, request, total_uses / run.count) ? TIER_FAST : TIER_STAY;

    tier_record_use(tier, run, target);
    return target;
}

#endif /* TIER_H */

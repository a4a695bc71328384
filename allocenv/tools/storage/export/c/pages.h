/* Pages and their LRU order */

#define TIER_NONE 0xffffffffu     /* no page: the end of the LRU list */
#define TIER_UNLISTED 0xfffffffeu /* tier_page.newer of a page that is not on the fast device */

enum tier_target {
    TIER_STAY, /* serve every page where it is */
    TIER_FAST  /* write to the fast device; after a read, copy the pages there */
};

/* Consecutive pages of the volume. */
struct tier_run {
    uint32_t first;
    uint32_t count;
};

struct tier_request {
    struct tier_run pages;
    bool is_write;
};

struct tier_page {
    uint32_t newer; /* the neighbours in the fast device's LRU list */
    uint32_t older;
    uint32_t last_use; /* the number of the last request for this page; 0 before the first */
    struct tier_history history;
};

struct tier {
    struct tier_page *pages;
    uint32_t n_pages;
    uint32_t capacity; /* of the fast device, in pages */
    uint32_t n_fast;   /* the pages on it */
    uint32_t newest;
    uint32_t oldest;
    uint32_t now; /* the number of the current request, from 1 */
    struct tier_policy policy;
};

/* Start with all pages on the slow device. `pages` has one entry for each page of the volume. */
static inline void tier_init(struct tier *tier, struct tier_page *pages, uint32_t n_pages, uint32_t capacity)
{
    *tier = (struct tier){
        .pages = pages,
        .n_pages = n_pages,
        .capacity = capacity,
        .newest = TIER_NONE,
        .oldest = TIER_NONE,
    };

    for (uint32_t page = 0; page < n_pages; page++)
        pages[page] = (struct tier_page){ .newer = TIER_UNLISTED };
}

static inline bool tier_is_fast(const struct tier *tier, uint32_t page)
{
    return page < tier->n_pages && tier->pages[page].newer != TIER_UNLISTED;
}

/* The number of requests since the page was last used. */
static inline uint32_t tier_age(const struct tier *tier, uint32_t page)
{
    return tier->now - tier->pages[page].last_use;
}

/* The number of the run's pages that are not on the fast device. */
static inline uint32_t tier_count_missing(const struct tier *tier, struct tier_run run)
{
    uint32_t n_missing = 0;

    for (uint32_t page = run.first; page < run.first + run.count; page++)
        n_missing += !tier_is_fast(tier, page);
    return n_missing;
}

/* Take a page off the fast device, if it is there. */
static inline void tier_unlist(struct tier *tier, uint32_t page)
{
    struct tier_page *entry = &tier->pages[page];

    if (!tier_is_fast(tier, page))
        return;

    if (entry->newer == TIER_NONE)
        tier->newest = entry->older;
    else
        tier->pages[entry->newer].older = entry->older;

    if (entry->older == TIER_NONE)
        tier->oldest = entry->newer;
    else
        tier->pages[entry->older].newer = entry->newer;

    entry->newer = TIER_UNLISTED;
    tier->n_fast--;
}

/* Make a page the most recently used one on the fast device, wherever it was. */
static inline void tier_make_newest(struct tier *tier, uint32_t page)
{
    tier_unlist(tier, page);

    tier->pages[page].newer = TIER_NONE;
    tier->pages[page].older = tier->newest;
    if (tier->newest == TIER_NONE)
        tier->oldest = page;
    else
        tier->pages[tier->newest].newer = page;

    tier->newest = page;
    tier->n_fast++;
}

static inline void tier_unlist_run(struct tier *tier, struct tier_run run)
{
    for (uint32_t page = run.first; page < run.first + run.count; page++)
        tier_unlist(tier, page);
}

/* Record that the current request has used these pages, and where they are afterwards. */
static inline void tier_record_use(struct tier *tier, struct tier_run run, enum tier_target target)
{
    for (uint32_t page = run.first; page < run.first + run.count; page++) {
        tier->pages[page].last_use = tier->now;

        if (target == TIER_FAST || tier_is_fast(tier, page))
            tier_make_newest(tier, page);
    }
}

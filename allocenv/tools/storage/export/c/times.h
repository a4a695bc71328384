/* Expected I/O times, in nanoseconds, for at least one page */

static inline uint64_t tier_fast_ns(bool is_write, uint32_t n_pages)
{
    if (is_write)
        return TIER_FAST_WRITE_NS + (uint64_t)(n_pages - 1) * TIER_FAST_WRITE_NEXT_NS;
    return TIER_FAST_READ_NS + (uint64_t)(n_pages - 1) * TIER_FAST_READ_NEXT_NS;
}

static inline uint64_t tier_slow_ns(bool is_write, uint32_t n_pages)
{
    if (is_write)
        return TIER_SLOW_WRITE_NS + (uint64_t)(n_pages - 1) * TIER_SLOW_WRITE_NEXT_NS;
    return TIER_SLOW_READ_NS + (uint64_t)(n_pages - 1) * TIER_SLOW_READ_NEXT_NS;
}

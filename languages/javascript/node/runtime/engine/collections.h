// Hashing for `Map`, and the order in which `sort` calls a comparator.

// Spreads all bits of a hash over the low ones, which select the bucket.
static uint32_t mix_hash(JSContext *ctx, uint32_t hash)
{
    hash = (hash ^ hash >> 16 ^ ctx->hash_seed) * 0x9e3779b1u;
    return hash ^ hash >> 15;
}

// Passes the later element first, as V8 does.
static void set_comparator_arguments(JSValueConst *argv, const ValueSlot *a, const ValueSlot *b)
{
    bool is_later = a->pos > b->pos;

    argv[!is_later] = a->val;
    argv[is_later] = b->val;
}

// Only a negative answer moves the later element before the earlier one.
static int order_from_comparator(int answer, const ValueSlot *a, const ValueSlot *b)
{
    if (answer >= 0)
        return 0;
    return a->pos > b->pos ? -1 : 1;
}

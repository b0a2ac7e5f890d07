// The static properties of `RegExp` that describe the last match.

// The parts from 0 to 9 are the match and its groups.
enum { PART_LAST_GROUP = 10, PART_LEFT, PART_RIGHT, PART_INPUT };

static void set_last_match(JSContext *ctx, int result, JSString *input, uint8_t **capture, const uint8_t *bytecode)
{
    JSRuntime *rt = ctx->rt;

    if (result != 1)
        return;
    set_value(ctx, &rt->last_input, js_dup(JS_MKPTR(JS_TAG_STRING, input)));
    rt->last_count = lre_get_capture_count(bytecode);
    for (int i = 0; i < 2 * rt->last_count; i++)
        rt->last_bounds[i] = capture[i] && capture[i ^ 1] ? (capture[i] - str8(input)) >> input->is_wide_char : 0;
}

static JSValue get_last_match(JSContext *ctx, JSValueConst this_val, int part)
{
    JSString *input = JS_VALUE_GET_STRING(ctx->rt->last_input);
    int count = ctx->rt->last_count;
    int *bounds = ctx->rt->last_bounds;
    int group = part == PART_LAST_GROUP && count > 1 ? count - 1 : part;

    if (part > PART_LAST_GROUP && count > 0)
        return js_sub_string(ctx, input, part == PART_RIGHT ? bounds[1] : 0, part == PART_LEFT ? bounds[0] : input->len);
    return group < count ? js_sub_string(ctx, input, bounds[2 * group], bounds[2 * group + 1]) : JS_NewString(ctx, "");
}

#define PART(name, part) JS_CGETSET_MAGIC_DEF(name, get_last_match, NULL, part)
#define LAST_MATCH_PROPERTIES                                             \
    PART("lastMatch", 0), PART("$&", 0),                                  \
    PART("$1", 1), PART("$2", 2), PART("$3", 3),                          \
    PART("$4", 4), PART("$5", 5), PART("$6", 6),                          \
    PART("$7", 7), PART("$8", 8), PART("$9", 9),                          \
    PART("lastParen", PART_LAST_GROUP), PART("$+", PART_LAST_GROUP),      \
    PART("leftContext", PART_LEFT), PART("$`", PART_LEFT),                \
    PART("rightContext", PART_RIGHT), PART("$'", PART_RIGHT),             \
    PART("input", PART_INPUT), PART("$_", PART_INPUT)

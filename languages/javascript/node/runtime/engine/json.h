// Deeply nested JSON.

#define JSON_PARSE_DEPTH_MAX 100000
// The cost of writing grows with the square of the depth.
#define JSON_WRITE_DEPTH_MAX 2500

// Parses without recursion. The root owns each open container, because a value joins its parent when it begins.
static JSValue json_parse_nested(JSParseState *s)
{
    JSContext *ctx = s->ctx;
    JSValue root = JS_UNDEFINED, *open = NULL;
    JSAtom key = JS_ATOM_NULL;
    int depth = 0, capacity = 0;
    const char *expected = NULL;

    for (;;) {
        int token = s->token.val;
        bool begins = token == '[' || token == '{', in_array;
        JSValue value = !begins ? json_parse_value(s, NULL) : token == '[' ? JS_NewArray(ctx) : JS_NewObject(ctx);
        if (JS_IsException(value))
            break;
        if (depth == 0)
            root = value;
        else if (JS_DefinePropertyValue(ctx, open[depth - 1], key, value, JS_PROP_C_W_E) < 0)
            break;
        JS_FreeAtom(ctx, key);
        key = JS_ATOM_NULL;
        if (begins) {
            if (depth == JSON_PARSE_DEPTH_MAX) {
                JS_ThrowStackOverflow(ctx);
                break;
            }
            if (js_resize_array(ctx, (void **)&open, sizeof(*open), &capacity, depth + 1) || json_next_token(s))
                break;
            open[depth++] = value;
        }
        for (;; depth--, begins = false) {
            if (depth == 0) {
                js_free(ctx, open);
                return root;
            }
            in_array = JS_IsArray(open[depth - 1]);
            if (s->token.val != (in_array ? ']' : '}'))
                break;
            if (json_next_token(s))
                goto fail;
        }
        if (!begins && s->token.val != ',')
            expected = in_array ? "Expected ',' or ']' after array element" : "Expected ',' or '}' after property value";
        if (expected || (!begins && json_next_token(s)))
            break;
        if (in_array) {
            key = __JS_AtomFromUInt32(JS_VALUE_GET_OBJ(open[depth - 1])->u.array.count);
            continue;
        }
        if (s->token.val != TOK_STRING)
            expected = begins ? "Expected property name or '}'" : "Expected double-quoted property name";
        if (expected || !(key = JS_ValueToAtom(ctx, s->token.u.str.str)) || json_next_token(s))
            break;
        if (s->token.val != ':')
            expected = "Expected ':' after property name";
        if (expected || json_next_token(s))
            break;
    }
 fail:
    if (expected)
        json_parse_error(s, s->token.ptr, expected);
    JS_FreeAtom(ctx, key);
    JS_FreeValue(ctx, root);
    js_free(ctx, open);
    return JS_EXCEPTION;
}

// A reviver needs the records that only the recursive parser makes.
static JSValue json_parse_root(JSParseState *s, JSONParseRecord *record)
{
    return record ? json_parse_value(s, record) : json_parse_nested(s);
}

// Returns whether the stack of `JSON.stringify` includes a value, or throws if the stack is full.
static JSValue json_stack_includes(JSContext *ctx, JSValueConst stack, int argc, JSValueConst *argv)
{
    if (JS_VALUE_GET_OBJ(stack)->u.array.count >= JSON_WRITE_DEPTH_MAX)
        return JS_ThrowStackOverflow(ctx);
    return js_array_includes(ctx, stack, argc, argv);
}

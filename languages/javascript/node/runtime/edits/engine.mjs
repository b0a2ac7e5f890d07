// Edits of the JavaScript engine.

const file = "rquickjs-sys/quickjs/quickjs.c";

/** Parses without recursion. The root owns each open container, because a value joins its parent when it begins. */
const PARSE_JSON = `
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
            if (depth == 100000) {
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
`;

/** The names of each part of the last match, by the part's index. */
const PARTS = [
  ["lastMatch", "$&"],
  ...[..."123456789"].map((group) => [`$${group}`]),
  ["lastParen", "$+"],
  ["leftContext", "$`"],
  ["rightContext", "$'"],
  ["input", "$_"],
];

const GETTERS = PARTS.flatMap((names, part) =>
  names.map(
    (name) => `JS_CGETSET_MAGIC_DEF("${name}", get_last_match, NULL, ${part}),`,
  ),
).join("");

const LAST_MATCH = `
static void set_last_match(JSContext *ctx, JSString *input, uint8_t **capture, int count)
{
    set_value(ctx, &ctx->rt->last_input, js_dup(JS_MKPTR(JS_TAG_STRING, input)));
    ctx->rt->last_count = count;
    for (int i = 0; i < 2 * count; i++)
        ctx->rt->last_bounds[i] = capture[i] && capture[i ^ 1] ? (capture[i] - str8(input)) >> input->is_wide_char : 0;
}

static JSValue get_last_match(JSContext *ctx, JSValueConst this_val, int part)
{
    JSString *input = JS_VALUE_GET_STRING(ctx->rt->last_input);
    int count = ctx->rt->last_count, *bounds = ctx->rt->last_bounds;
    int group = part == 10 && count > 1 ? count - 1 : part;
    if (part > 10 && count > 0)
        return js_sub_string(ctx, input, part == 12 ? bounds[1] : 0, part == 11 ? bounds[0] : input->len);
    return group < count ? js_sub_string(ctx, input, bounds[2 * group], bounds[2 * group + 1]) : JS_NewString(ctx, "");
}
`;

/** @type {import("../make/sources.mjs").Edit[]} */
export default [
  {
    reason:
      "Endless recursion must throw instead of trapping. Only the stack in the program's memory can be measured, so " +
      "each function that checks it must use some. The error's trace is built in a reserve beyond the limit.",
    test: "engine.js",
    file,
    replace: [
      [/#if defined\(__wasi__\)(?=\s+rt->stack_limit)/, "#if 0"],
      [
        /int js_parse_(unary|expr_binary|assign_expr2|statement_or_decl)\([^;{]*\{/g,
        "$& if (js_check_stack_overflow(s->ctx->rt, 0)) return JS_ThrowStackOverflow(s->ctx), -1;",
      ],
      [
        /static inline (bool js_check_stack_overflow.*\n)[\s\S]*?^}/m,
        `static inline __attribute__((always_inline)) $1 {
           char frame[128];
           return unlikely((uintptr_t)frame < rt->stack_limit + alloca_size) &&
                  (!rt->in_build_stack_trace || (uintptr_t)frame + 32768 < rt->stack_limit + alloca_size);
         }`,
      ],
    ],
  },
  {
    reason:
      "Node.js parses deeply nested JSON, and soon refuses to write it. The cost of writing grows with the square of " +
      "the depth. Libraries recognize a cycle by V8's message.",
    test: "engine.js",
    file,
    replace: [
      [/^static JSValue JS_ParseJSON_internal[^;{]*\{/m, `${PARSE_JSON}$&`],
      [
        "val = json_parse_value(s, pr);",
        "val = pr ? json_parse_value(s, pr) : json_parse_nested(s);",
      ],
      [
        "js_array_includes(ctx, jsc->stack,",
        "JS_VALUE_GET_OBJ(jsc->stack)->u.array.count >= 2500 ? JS_ThrowStackOverflow(ctx) : $&",
      ],
      [
        /(?<=JS_ToBoolFree\(ctx, v\)\) \{\n.*)circular reference/,
        "Converting circular structure to JSON",
      ],
    ],
  },
  {
    reason:
      "A `Map` uses the low bits of a hash, which are equal for small integers and depend on a string's form.",
    test: "engine.js",
    file,
    replace: [
      [
        /(uint32_t map_hash_key[\s\S]*?)return h\b.*/,
        "$1 h = (h ^ h >> 16 ^ ctx->hash_seed) * 0x9e3779b1u; return h ^ h >> 15;",
      ],
    ],
  },
  {
    reason: "Older libraries read `RegExp.$1`.",
    test: "engine.js",
    file,
    replace: [
      [
        "struct list_head job_list;",
        "$& JSValue last_input; int last_count, last_bounds[2 * 255];",
      ],
      ["bool lre_check_stack_overflow(", `${LAST_MATCH}$&`],
      [
        /(\w+) = lre_exec\([^;]*;/g,
        "$& if ($1 == 1) set_last_match(ctx, str, capture, lre_get_capture_count(re_bytecode));",
      ],
      ["js_regexp_funcs[] = {", `$&${GETTERS.replaceAll("$", "$$$$")}`],
    ],
  },
  {
    reason:
      "Many comparators never return 0. V8 asks only whether the later element goes before the earlier one.",
    test: "engine.js",
    file,
    replace: [
      [
        /argv\[0\] = ap->val;\s+argv\[1\]/,
        "int later = ap->pos > bp->pos; argv[!later] = ap->val; argv[later]",
      ],
      [
        /(int js_array_cmp_generic.*?)(\} else \{\s+\/\* Not supposed)/s,
        "$1 cmp = cmp >= 0 ? 0 : later ? -1 : 1; $2",
      ],
    ],
  },
  {
    reason: "Libraries recognize a native function by V8's text for it.",
    test: "engine.js",
    file,
    replace: [["\\n    [native code]\\n", " [native code] "]],
  },
  {
    reason: "Error classes from before `class` assign any value to `stack`.",
    test: "engine.js",
    file,
    replace: [[/if .*\n.*stack setter expects a string.*/, ""]],
  },
  {
    reason: "`src/realm.rs` gives a context of `vm` its own global object.",
    test: "vm.js",
    file,
    replace: [
      [/^ +JSValue global_obj;/m, "$& JSObject *var_holder;"],
      [
        /(int JS_DefineGlobalVar\(.*?p = )(JS_VALUE_GET_OBJ\(ctx->global_obj\))/s,
        "$1ctx->var_holder ?: $2",
      ],
      [
        /$/,
        `JSContext *JS_GetFunctionContext(JSContext *ctx, JSValueConst f) { return JS_GetFunctionRealm(ctx, f); }
         void JS_ReplaceGlobalObject(JSContext *ctx, JSValueConst v) {
           ctx->var_holder = JS_VALUE_GET_OBJ(ctx->global_obj); set_value(ctx, &ctx->global_obj, js_dup(v)); }`,
      ],
    ],
  },
  {
    reason:
      "`AsyncLocalStorage` needs a job to run in the context in which `then` or `await` asked for it.",
    test: "context.mjs",
    file,
    replace: [
      ["struct list_head job_list;", "$& JSValue async_context;"],
      [
        "rt->js_class_id_alloc = JS_CLASS_INIT_COUNT;",
        "$& rt->async_context = JS_UNDEFINED;",
      ],
      [
        /typedef struct (JSJobEntry|JSPromiseReactionData) \{/g,
        "$& JSValue async_context;",
      ],
      [
        "e->job_func = job_func;",
        "$& e->async_context = js_dup(rt->async_context);",
      ],
      [
        /res = e->job_func.*/,
        `JSValue outer = rt->async_context; rt->async_context = e->async_context;
         $& JSValue inner = rt->async_context; rt->async_context = outer; JS_FreeValue(ctx, inner);`,
      ],
      [
        "rd->handler = js_dup(handler);",
        "$& rd->async_context = js_dup(ctx->rt->async_context);",
      ],
      [
        /(JS_FreeValueRT|JS_MarkValue)\(rt, rd->handler(.*)/g,
        "$& $1(rt, rd->async_context$2",
      ],
      [
        /JS_EnqueueJob.*(?=\s+list_del\(&rd->link)/,
        `JSValue outer = ctx->rt->async_context; ctx->rt->async_context = rd->async_context;
         $& ctx->rt->async_context = outer;`,
      ],
      [
        "void JS_SetMaxStackSize(",
        `JSValue JS_GetAsyncContext(JSContext *ctx) { return js_dup(ctx->rt->async_context); }
         void JS_SetAsyncContext(JSContext *ctx, JSValueConst v) { set_value(ctx, &ctx->rt->async_context, js_dup(v)); }
         $&`,
      ],
    ],
  },
];

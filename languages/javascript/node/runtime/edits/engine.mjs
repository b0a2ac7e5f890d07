// Edits of the JavaScript engine, which call the C in `engine`.

const file = "rquickjs-sys/quickjs/quickjs.c";

/**
 * Returns the text that includes a file of `engine`.
 * @param {string} name
 * @returns {string}
 */
const include = (name) => `\n#include "dhow/${name}.h"\n`;

/** @type {import("../make/edit.mjs").Edit[]} */
export default [
  {
    reason: "Endless recursion must throw instead of trapping.",
    test: "engine.js",
    file,
    replace: [
      [/(?<=#if )defined\(__wasi__\)(?=\s+rt->stack_limit)/, "0"],
      [
        /int js_parse_(unary|expr_binary|assign_expr2|statement_or_decl)\([^;{]*\{/g,
        "$& CHECK_PARSER_DEPTH(s);",
      ],
      [
        /static inline bool js_check_stack_overflow[\s\S]*?^}/m,
        include("stack"),
      ],
    ],
  },
  {
    reason:
      "Node.js parses deeply nested JSON, and soon refuses to write it. Libraries recognize a cycle by V8's message.",
    test: "engine.js",
    file,
    replace: [
      [
        /^static JSValue JS_ParseJSON_internal[^;{]*\{/m,
        `${include("json")}$&`,
      ],
      ["val = json_parse_value(s, pr);", "val = json_parse_root(s, pr);"],
      [
        "js_array_includes(ctx, jsc->stack,",
        "json_stack_includes(ctx, jsc->stack,",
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
        "$1 return mix_hash(ctx, h);",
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
      ["bool lre_check_stack_overflow(", `${include("regexp")}$&`],
      [
        /(\w+) = lre_exec\([^;]*;/g,
        "$& set_last_match(ctx, $1, str, capture, re_bytecode);",
      ],
      ["js_regexp_funcs[] = {", "$& LAST_MATCH_PROPERTIES,"],
    ],
  },
  {
    reason:
      "Many comparators never return 0. V8 asks only whether the later element goes before the earlier one.",
    test: "engine.js",
    file,
    replace: [
      ["} ValueSlot;", `$&${include("collections")}`],
      [
        /argv\[0\] = ap->val;\s+argv\[1\] = bp->val;/,
        "set_comparator_arguments(argv, ap, bp);",
      ],
      [
        /(int js_array_cmp_generic.*?)(\} else \{\s+\/\* Not supposed)/s,
        "$1 cmp = order_from_comparator(cmp, ap, bp); $2",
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
    reason:
      "A `catch` around `for await` ran before the iterator had released what it held.",
    test: "engine.js",
    file,
    replace: [
      [
        /(static __exception int js_parse_for_in_of\(.*?)js_parse_statement\(s\)/s,
        `${include("loops")}$1parse_loop_body(s, is_async, scope_has_using)`,
      ],
    ],
  },
  {
    reason: "`src/realm.rs` gives a context of `vm` its own global object.",
    test: "vm.js",
    file,
    replace: [
      [/^ +JSValue global_obj;/m, "$& JSObject *var_holder;"],
      [
        /(static int JS_DefineGlobalVar\(.*?p = )JS_VALUE_GET_OBJ\(ctx->global_obj\)/s,
        `${include("realm")}$1get_var_holder(ctx)`,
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
      [/res = e->job_func.*/, "res = run_job_in_context(rt, e);"],
      [
        "rd->handler = js_dup(handler);",
        "$& rd->async_context = js_dup(ctx->rt->async_context);",
      ],
      [
        /(JS_FreeValueRT|JS_MarkValue)\(rt, rd->handler(.*)/g,
        "$& $1(rt, rd->async_context$2",
      ],
      [
        /JS_EnqueueJob\((?=.*\s+list_del\(&rd->link)/,
        "enqueue_job_in_context(rd->async_context, ",
      ],
      ["int JS_ExecutePendingJob(", `${include("context")}$&`],
    ],
  },
];

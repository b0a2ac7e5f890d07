// Checks of the stack's depth. Only the stack in the program's memory can be measured.

// The trace of a stack overflow is built in this reserve beyond the limit.
#define STACK_RESERVE_BYTES 32768

// Each function that checks the stack must also use some of it, hence the array.
static inline __attribute__((always_inline)) bool js_check_stack_overflow(JSRuntime *rt, size_t alloca_size)
{
    char frame[128];
    uintptr_t limit = rt->stack_limit + alloca_size;

    return unlikely((uintptr_t)frame < limit) &&
           (!rt->in_build_stack_trace || (uintptr_t)frame + STACK_RESERVE_BYTES < limit);
}

// Makes a recursive function of the parser fail if the source is nested too deeply.
#define CHECK_PARSER_DEPTH(s)                           \
    do {                                                \
        if (js_check_stack_overflow((s)->ctx->rt, 0)) { \
            JS_ThrowStackOverflow((s)->ctx);            \
            return -1;                                  \
        }                                               \
    } while (0)

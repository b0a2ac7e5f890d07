// The context of `AsyncLocalStorage`, which a promise job inherits from the code that asked for it.

JSValue JS_GetAsyncContext(JSContext *ctx)
{
    return js_dup(ctx->rt->async_context);
}

void JS_SetAsyncContext(JSContext *ctx, JSValueConst context)
{
    JSValue previous = ctx->rt->async_context;

    ctx->rt->async_context = js_dup(context);
    JS_FreeValue(ctx, previous);
}

// Consumes the job's reference to its context.
static JSValue run_job_in_context(JSRuntime *rt, JSJobEntry *job)
{
    JSValue outer = rt->async_context;
    JSValue inner;
    JSValue result;

    rt->async_context = job->async_context;
    result = job->job_func(job->ctx, job->argc, vc(job->argv));
    inner = rt->async_context;
    rt->async_context = outer;
    JS_FreeValue(job->ctx, inner);
    return result;
}

static void enqueue_job_in_context(JSValue context, JSContext *ctx, JSJobFunc *function, int argc, JSValueConst *argv)
{
    JSValue outer = ctx->rt->async_context;

    ctx->rt->async_context = context;
    JS_EnqueueJob(ctx, function, argc, argv);
    ctx->rt->async_context = outer;
}

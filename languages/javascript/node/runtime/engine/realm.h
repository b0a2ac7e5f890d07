// The engine's part of `src/realm.rs`.

static JSContext *JS_GetFunctionRealm(JSContext *ctx, JSValueConst function);

JSContext *JS_GetFunctionContext(JSContext *ctx, JSValueConst function)
{
    return JS_GetFunctionRealm(ctx, function);
}

// The original global object goes on holding the declared variables.
void JS_ReplaceGlobalObject(JSContext *ctx, JSValueConst object)
{
    ctx->var_holder = JS_VALUE_GET_OBJ(ctx->global_obj);
    set_value(ctx, &ctx->global_obj, js_dup(object));
}

static JSObject *get_var_holder(JSContext *ctx)
{
    return ctx->var_holder ? ctx->var_holder : JS_VALUE_GET_OBJ(ctx->global_obj);
}

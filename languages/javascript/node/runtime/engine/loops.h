// The body of `for await`. If it throws, the loop waits for its iterator's `return` before the error goes on.

// Takes the stack `iterator next catch_offset error`. An error of `return`, or its absence, is ignored.
static void emit_close_and_rethrow(JSParseState *s)
{
    int label_closed;

    emit_op(s, OP_nip_catch);
    emit_op(s, OP_nip);
    emit_op(s, OP_swap);
    label_closed = emit_goto(s, OP_catch, -1);
    // The stack is `error iterator catch_offset`.
    emit_op(s, OP_dup2);
    emit_op(s, OP_drop);
    emit_op(s, OP_get_field2);
    emit_atom(s, JS_ATOM_return);
    emit_op(s, OP_call_method);
    emit_u16(s, 0);
    emit_op(s, OP_await);
    emit_op(s, OP_drop);
    emit_op(s, OP_drop);
    emit_op(s, OP_undefined);
    emit_label(s, label_closed);
    // The stack is `error iterator ignored`.
    emit_op(s, OP_drop);
    emit_op(s, OP_drop);
    emit_op(s, OP_throw);
}

// A loop that declares its variable with `using` has a handler of its own on the stack, and is left alone.
static int parse_loop_body(JSParseState *s, bool is_async, bool has_using)
{
    BlockEnv block;
    int label_catch;
    int label_end;

    if (!is_async || has_using)
        return js_parse_statement(s);
    label_catch = emit_goto(s, OP_catch, -1);
    label_end = new_label(s);
    push_break_entry(s->cur_func, &block, JS_ATOM_NULL, -1, -1, 1);
    // `return` removes a handler only if it has a `finally`.
    block.label_finally = new_label(s);
    if (js_parse_statement(s))
        return -1;
    pop_break_entry(s->cur_func);
    if (js_is_live_code(s)) {
        emit_op(s, OP_drop);
        emit_goto(s, OP_goto, label_end);
    }
    emit_label(s, label_catch);
    emit_close_and_rethrow(s);
    emit_label(s, block.label_finally);
    emit_op(s, OP_ret);
    emit_label(s, label_end);
    return 0;
}

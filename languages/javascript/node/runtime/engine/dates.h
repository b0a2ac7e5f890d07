// The functions that `src/zones.rs` and `src/dates.rs` give to `Date`. The compiler of bytecode sets none.

int (*js_timezone_offset)(int64_t);
int (*js_timezone_offset_of_local)(int64_t);
JSValue (*js_parse_date)(JSContext *, JSValueConst);

static int zone_offset(int64_t time)
{
    return js_timezone_offset ? js_timezone_offset(time) : 0;
}

static int zone_offset_of_local(int64_t time)
{
    return js_timezone_offset_of_local ? js_timezone_offset_of_local(time) : 0;
}

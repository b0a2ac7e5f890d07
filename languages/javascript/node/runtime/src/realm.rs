//! The contexts of `vm`. The global object of one has no properties of its own, but asks an object in
//! `lib/vm/context.ts`. A proxy would not do, because the engine could not tell a missing variable from an undefined one.

use rquickjs::function::This;
use rquickjs::qjs::{self, JSAtom, JSContext, JSValue};
use rquickjs::{Ctx, Error, Function, Object, Result, Value};
use std::ffi::{CString, c_int};
use std::ptr::{self, NonNull};
use std::sync::OnceLock;

// `edits/engine.mjs` adds them.
unsafe extern "C" {
    /// `var` goes on declaring its variables in the earlier global object, which the caller must keep alive.
    fn JS_ReplaceGlobalObject(ctx: *mut JSContext, global: JSValue);
    fn JS_GetFunctionContext(ctx: *mut JSContext, function: JSValue) -> *mut JSContext;
}

static CLASS: OnceLock<qjs::JSClassID> = OnceLock::new();

static METHODS: qjs::JSClassExoticMethods = qjs::JSClassExoticMethods {
    get_own_property: Some(describe),
    get_own_property_names: Some(list),
    delete_property: Some(delete),
    define_own_property: Some(define),
    has_property: None,
    get_property: None,
    set_property: None,
};

/// What a global object owns. `scope` answers for it.
struct Parts {
    scope: JSValue,
    builtins: JSValue,
}

#[rquickjs::module]
pub mod native {
    use rquickjs::{Ctx, Function, Object, Result, Value};

    #[rquickjs::function]
    pub fn create<'js>(ctx: Ctx<'js>, scope: Object<'js>) -> Result<Object<'js>> {
        super::create(&ctx, &scope)
    }

    #[rquickjs::function]
    pub fn evaluate<'js>(
        ctx: Ctx<'js>,
        member: Option<Function<'js>>,
        source: rquickjs::String<'js>,
        file: String,
        line: i32,
        runs: bool,
    ) -> Result<Value<'js>> {
        // SAFETY: a function keeps its context alive.
        let realm = member.map_or(ctx.as_raw().as_ptr(), |member| unsafe {
            super::JS_GetFunctionContext(ctx.as_raw().as_ptr(), member.as_raw())
        });
        super::evaluate(&ctx, realm, &source, file, line, runs)
    }
}

/// Makes a context, and returns its built-in objects, among which `globalThis` is the new global object.
fn create<'js>(ctx: &Ctx<'js>, scope: &Object<'js>) -> Result<Object<'js>> {
    // SAFETY: the runtime is alive. `from_raw` takes a reference to the context, and its functions keep it afterwards.
    unsafe {
        let runtime = qjs::JS_GetRuntime(ctx.as_raw().as_ptr());
        let raw = NonNull::new(qjs::JS_NewContext(runtime)).ok_or(Error::Allocation)?;
        let realm: Ctx<'js> = Ctx::from_raw(raw);
        qjs::JS_FreeContext(raw.as_ptr());
        let builtins = Value::from_raw(ctx.clone(), qjs::JS_GetGlobalObject(raw.as_ptr()));
        let builtins = Object::from_value(builtins)?;
        let prototype = builtins.get_prototype().ok_or(Error::Unknown)?;
        let class = *CLASS.get_or_init(|| register(runtime));
        let global = owned(&realm, qjs::JS_NewObjectProtoClass(raw.as_ptr(), prototype.as_raw(), class))?;
        let parts = Parts {
            scope: qjs::JS_DupValue(raw.as_ptr(), scope.as_raw()),
            builtins: qjs::JS_DupValue(raw.as_ptr(), builtins.as_raw()),
        };
        qjs::JS_SetOpaque(global.as_raw(), Box::into_raw(Box::new(parts)).cast());
        JS_ReplaceGlobalObject(raw.as_ptr(), global.as_raw());
        builtins.set("globalThis", global)?;
        Ok(builtins)
    }
}

fn evaluate<'js>(
    ctx: &Ctx<'js>,
    realm: *mut JSContext,
    source: &rquickjs::String<'js>,
    file: String,
    line: i32,
    runs: bool,
) -> Result<Value<'js>> {
    let file = CString::new(file)?;
    let mut options = qjs::JSEvalOptions {
        version: qjs::JS_EVAL_OPTIONS_VERSION as c_int,
        eval_flags: if runs { 0 } else { qjs::JS_EVAL_FLAG_COMPILE_ONLY as c_int },
        filename: file.as_ptr(),
        line_num: line,
    };
    let mut length = 0;
    // SAFETY: the text ends with a zero, as the parser requires, and is valid until it is freed.
    let result = unsafe {
        let text = qjs::JS_ToCStringLen2(realm, &raw mut length, source.as_raw(), false);
        if text.is_null() {
            return Err(Error::Exception);
        }
        let result = qjs::JS_Eval2(realm, text, length, &raw mut options);
        qjs::JS_FreeCString(realm, text);
        owned(ctx, result)?
    };
    // Bytecode is not a value for JavaScript.
    Ok(if runs { result } else { Value::new_undefined(ctx.clone()) })
}

unsafe fn register(runtime: *mut qjs::JSRuntime) -> qjs::JSClassID {
    let definition = qjs::JSClassDef {
        class_name: c"Object".as_ptr(),
        finalizer: Some(finalize),
        gc_mark: Some(mark),
        call: None,
        exotic: ptr::from_ref(&METHODS).cast_mut(),
    };
    let mut class = 0;
    // SAFETY: the engine copies the definition, and only reads the methods.
    unsafe {
        qjs::JS_NewClassID(runtime, &raw mut class);
        qjs::JS_NewClass(runtime, class, &raw const definition);
    }
    class
}

/// Takes over a result of the engine.
unsafe fn owned<'js>(ctx: &Ctx<'js>, value: JSValue) -> Result<Value<'js>> {
    // SAFETY: the caller gives up its reference.
    unsafe { if qjs::JS_IsException(value) { Err(Error::Exception) } else { Ok(Value::from_raw(ctx.clone(), value)) } }
}

unsafe fn parts(global: JSValue) -> *mut Parts {
    // SAFETY: the engine calls the methods only for objects of the class.
    unsafe { qjs::JS_GetOpaque(global, qjs::JS_GetClassID(global)).cast() }
}

/// Calls a method of the scope with a key and a value, and passes its result on. Returns -1 after an exception.
unsafe fn ask(
    raw: *mut JSContext,
    global: JSValue,
    method: &str,
    key: JSAtom,
    value: JSValue,
    then: impl FnOnce(JSValue) -> c_int,
) -> c_int {
    // SAFETY: the engine passes a live context and live values, of which this takes its own references.
    let call = || unsafe {
        let ctx = Ctx::from_raw(NonNull::new_unchecked(raw));
        let scope = Object::from_value(owned(&ctx, qjs::JS_DupValue(raw, (*parts(global)).scope))?)?;
        let key = owned(&ctx, qjs::JS_AtomToValue(raw, key))?;
        let value = owned(&ctx, qjs::JS_DupValue(raw, value))?;
        let result: Value = scope.get::<_, Function>(method)?.call((This(scope.clone()), key, value))?;
        Ok::<_, Error>(then(result.as_raw()))
    };
    call().unwrap_or(-1)
}

unsafe extern "C" fn describe(
    ctx: *mut JSContext,
    descriptor: *mut qjs::JSPropertyDescriptor,
    global: JSValue,
    key: JSAtom,
) -> c_int {
    // SAFETY: the arguments are the engine's.
    unsafe {
        ask(ctx, global, "holder", key, qjs::JS_UNDEFINED, |holder| {
            qjs::JS_GetOwnProperty(ctx, descriptor, holder, key)
        })
    }
}

unsafe extern "C" fn list(
    ctx: *mut JSContext,
    keys: *mut *mut qjs::JSPropertyEnum,
    count: *mut u32,
    global: JSValue,
) -> c_int {
    let kinds = (qjs::JS_GPN_STRING_MASK | qjs::JS_GPN_SYMBOL_MASK) as c_int;
    // SAFETY: the arguments are the engine's.
    unsafe {
        ask(ctx, global, "all", qjs::JS_ATOM_length as JSAtom, qjs::JS_UNDEFINED, |all| {
            qjs::JS_GetOwnPropertyNames(ctx, keys, count, all, kinds)
        })
    }
}

unsafe extern "C" fn delete(ctx: *mut JSContext, global: JSValue, key: JSAtom) -> c_int {
    // SAFETY: the arguments are the engine's.
    unsafe { ask(ctx, global, "delete", key, qjs::JS_UNDEFINED, |done| qjs::JS_ToBool(ctx, done)) }
}

unsafe extern "C" fn define(
    ctx: *mut JSContext,
    global: JSValue,
    key: JSAtom,
    value: JSValue,
    getter: JSValue,
    setter: JSValue,
    flags: c_int,
) -> c_int {
    // An assignment arrives as a definition that has only a value, or that allows everything.
    let given = flags as u32 & !(qjs::JS_PROP_THROW | qjs::JS_PROP_THROW_STRICT);
    let open = qjs::JS_PROP_C_W_E | qjs::JS_PROP_C_W_E << qjs::JS_PROP_HAS_SHIFT;
    let assigns = given == qjs::JS_PROP_HAS_VALUE || given == qjs::JS_PROP_HAS_VALUE | open;
    // SAFETY: the arguments are the engine's.
    unsafe {
        if assigns {
            return ask(ctx, global, "assign", key, value, |done| qjs::JS_ToBool(ctx, done));
        }
        ask(ctx, global, "target", key, value, |it| qjs::JS_DefineProperty(ctx, it, key, value, getter, setter, flags))
    }
}

unsafe extern "C" fn mark(runtime: *mut qjs::JSRuntime, global: JSValue, visit: qjs::JS_MarkFunc) {
    // SAFETY: the parts live until the finalizer runs.
    unsafe {
        if let Some(parts) = parts(global).as_ref() {
            qjs::JS_MarkValue(runtime, parts.scope, visit);
            qjs::JS_MarkValue(runtime, parts.builtins, visit);
        }
    }
}

unsafe extern "C" fn finalize(runtime: *mut qjs::JSRuntime, global: JSValue) {
    // SAFETY: `create` has made the box, and this runs once.
    unsafe {
        let parts = Box::from_raw(parts(global));
        qjs::JS_FreeValueRT(runtime, parts.scope);
        qjs::JS_FreeValueRT(runtime, parts.builtins);
    }
}

// Measures the nesting of JSON, which takes several times longer in Python than parsing it.

#include "../cpython.h"

// exceeds(text, start, limit): whether the array or object at `start` has more levels than `limit`.
static object *exceeds(object *self, object *args) {
    (void)self;
    object *text;
    long at, limit, depth = 0;
    if (!PyArg_ParseTuple(args, "Ull", &text, &at, &limit)) return 0;
    bool is_in_string = false;
    for (long length = PyUnicode_GetLength(text); at < length && depth <= limit; at++) {
        unsigned letter = PyUnicode_ReadChar(text, at);
        if (is_in_string && letter == '\\') at++;
        else if (letter == '"') is_in_string = !is_in_string;
        else if (!is_in_string) depth += (letter == '[' || letter == '{') - (letter == ']' || letter == '}');
        if (depth <= 0) break;
    }
    return Py_BuildValue("i", depth > limit);
}

static struct method methods[] = {{"exceeds", exceeds, METH_VARARGS, 0}, {0}};
static struct module module = {.references = 1, .name = "_nesting", .methods = methods};

__attribute__((visibility("default"))) object *PyInit__nesting(void) { return PyModuleDef_Init(&module); }

// The parts of CPython's stable ABI that the extensions use.

typedef struct object object;
struct method {
    const char *name;
    object *(*function)(object *, object *);
    int flags;
    const char *doc;
};
struct module {
    long references;
    void *base[4];
    const char *name, *doc;
    long state_size;
    struct method *methods;
    void *hooks[4];
};
enum { METH_VARARGS = 1 };
int PyArg_ParseTuple(object *, const char *, ...);
void *PyByteArray_AsString(object *);
char *PyBytes_AsString(object *);
void PyErr_WriteUnraisable(object *);
int PyGILState_Ensure(void);
void PyGILState_Release(int);
object *PyModuleDef_Init(struct module *);
object *PyObject_CallFunction(object *, const char *, ...);
long PyUnicode_GetLength(object *);
unsigned PyUnicode_ReadChar(object *, long);
object *Py_BuildValue(const char *, ...);
void Py_DecRef(object *);

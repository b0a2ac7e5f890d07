// Adapts the file layer (VFS) of the interpreter's SQLite to a node, as an extension of CPython for wasm32.
// `dhow_wasi/own_sqlite.py` has the rest.
//
// The interpreter exports none of SQLite's functions. So this relies on three private layouts, which are marked below.
// The version of componentize-py is pinned; check them when it changes.

#include "../cpython.h"

typedef long long i64;
typedef unsigned long size;

// From wasi-libc.
enum { EALREADY = 7, EBUSY = 10 };
int getentropy(void *, size);
int posix_fadvise(int, i64, i64, int);
int snprintf(char *, size, const char *, ...);
int strncmp(const char *, const char *, size);
char *strstr(const char *, const char *);

// From SQLite's public interface.
enum { OK = 0, BUSY = 5, CANTOPEN = 14, IOERR_LOCK = 10 | 15 << 8 };
enum { OPEN_CREATE = 4, OPEN_MAIN_DB = 0x100 };
enum { NONE = 0, SHARED = 1, PENDING = 3, EXCLUSIVE = 4 };
// The header's two format versions.
enum { VERSIONS_AT = 18, ROLLBACK_VERSION = 1, WAL_VERSION = 2 };
enum { PATH_BYTES_MAX = 512, KEY_BYTES = 32 };
struct file;
struct file_methods {
    int version;
    int (*close)(struct file *);
    int (*read)(struct file *, unsigned char *, int, i64);
    void *write_to_size[4];
    int (*lock)(struct file *, int);
    int (*unlock)(struct file *, int);
    int (*is_reserved)(struct file *, int *);
    void *rest[9];
};
struct vfs {
    int version, file_bytes, path_bytes_max;
    struct vfs *next;
    const char *name;
    void *locking_style;
    int (*open)(struct vfs *, const char *, struct file *, int, int *);
    void *remove;
    int (*access)(struct vfs *, const char *, int, int *);
    int (*full_path)(struct vfs *, const char *, int, char *);
    void *libraries[4];
    int (*randomness)(struct vfs *, int, char *);
};

// Private: the start of SQLite's `unixFile`.
struct file {
    const struct file_methods *methods;
    void *vfs, *inode;
    int descriptor;
};
// Private: a `sqlite3.Connection` starts with its `sqlite3`, which starts with its VFS.
struct connection {
    void *head[2];
    struct vfs **database;
};
// Private: SQLite lets the VFS fill the key of its generator in place.
static char *random_key;

// The node's requests, beyond the levels of locks: see `runtime/host/src/files/claims/locks.rs`.
static const i64 REQUEST_OFFSET = 0x64686f776c6f636b;
enum { DOWNGRADE = 5, IS_UNRESERVED = 6, MARK_OPEN = 7 };

// Follows the `unixFile` of a database.
struct state {
    const char *path;
    int level;
};

static struct vfs base;
static const struct file_methods *base_methods;
static struct file_methods database_methods;
static object *locate, *recover;
static char last_path[PATH_BYTES_MAX + 1];

static struct state *state_of(struct file *file) { return (struct state *)((char *)file + base.file_bytes); }

static int request(int descriptor, int what) {
    int answer = posix_fadvise(descriptor, REQUEST_OFFSET, what, 0);
    return answer == EALREADY ? OK : answer == EBUSY ? BUSY : IOERR_LOCK;
}

// Calls Python with a path. If `out` is given, the function returns a path, which is made absolute there.
static int call(object *function, const char *path, int out_bytes, char *out) {
    int gil = PyGILState_Ensure(), code = CANTOPEN;
    object *result = PyObject_CallFunction(function, "y", path);
    if (result) code = out ? base.full_path(&base, PyBytes_AsString(result), out_bytes, out) : OK;
    else PyErr_WriteUnraisable(function);
    Py_DecRef(result);
    PyGILState_Release(gil);
    return code;
}

// This SQLite has no WAL mode. Without a log, such a file is complete, and its next commit converts it.
static int read_database(struct file *file, unsigned char *bytes, int count, i64 offset) {
    int code = base_methods->read(file, bytes, count, offset);
    snprintf(last_path, sizeof last_path, "%s", state_of(file)->path);
    for (int at = VERSIONS_AT; offset == 0 && at < count && at < VERSIONS_AT + 2; at++)
        if (bytes[at] == WAL_VERSION) bytes[at] = ROLLBACK_VERSION;
    return code;
}

static int has_log(const char *path) {
    char log[PATH_BYTES_MAX + sizeof "-wal"];
    int exists = 1;
    snprintf(log, sizeof log, "%s-wal", path);
    base.access(&base, log, 0, &exists);
    return exists;
}

// A log has commits that the file lacks, so the node has to apply it first.
static int share(struct file *file) {
    const char *path = state_of(file)->path;
    for (int is_retry = 0;; is_retry = 1) {
        int code = request(file->descriptor, SHARED);
        if (code == BUSY || (code == OK && !has_log(path))) return code;
        request(file->descriptor, NONE);
        if (code == OK) code = is_retry ? BUSY : call(recover, path, 0, 0);
        if (code != OK) return code;
    }
}

static int lock(struct file *file, int level) {
    struct state *state = state_of(file);
    if (level <= state->level) return OK;
    int code = level == SHARED ? share(file) : request(file->descriptor, level);
    if (code == OK) state->level = level;
    else if (level == EXCLUSIVE) state->level = PENDING;
    else if (code != BUSY && state->level == SHARED) request(file->descriptor, DOWNGRADE);
    return code;
}

static int unlock(struct file *file, int level) {
    struct state *state = state_of(file);
    if (level >= state->level) return OK;
    state->level = level;
    return request(file->descriptor, level == SHARED ? DOWNGRADE : NONE);
}

static int is_reserved(struct file *file, int *answer) {
    int code = state_of(file)->level > SHARED ? BUSY : request(file->descriptor, IS_UNRESERVED);
    *answer = code != OK;
    return code == BUSY ? OK : code;
}

static int open_file(struct vfs *, const char *path, struct file *file, int flags, int *out_flags) {
    if (!path || !(flags & OPEN_MAIN_DB)) return base.open(&base, path, file, flags, out_flags);
    // The node creates its own databases. If one is missing, it has just been moved.
    if (strstr(path, "/.dhow/sqlite")) flags &= ~OPEN_CREATE;
    int code = base.open(&base, path, file, flags, out_flags);
    if (code != OK) return code;
    base_methods = file->methods;
    database_methods = *base_methods;
    database_methods.read = read_database;
    database_methods.lock = lock;
    database_methods.unlock = unlock;
    database_methods.is_reserved = is_reserved;
    file->methods = &database_methods;
    *state_of(file) = (struct state){path, NONE};
    return request(file->descriptor, MARK_OPEN);
}

static int full_path(struct vfs *, const char *name, int out_bytes, char *out) {
    return call(locate, name, out_bytes, out);
}

static int randomness(struct vfs *, int count, char *bytes) {
    random_key = bytes;
    getentropy(bytes, count);
    return count;
}

// install(connection, locate, recover): returns whether it has found the VFS. The caller keeps the functions alive.
static object *install(object *, object *args) {
    struct connection *connection;
    if (!PyArg_ParseTuple(args, "OOO", &connection, &locate, &recover)) return 0;
    struct vfs *first = *connection->database;
    if (first->path_bytes_max != PATH_BYTES_MAX || strncmp(first->name, "unix", 4)) return Py_BuildValue("i", 0);
    base = *first;
    // A URI can select the others, which have no working locks either.
    for (struct vfs *vfs = first; vfs; vfs = vfs->next) {
        if (vfs->open != base.open) continue;
        vfs->file_bytes += sizeof(struct state);
        vfs->open = open_file;
        vfs->full_path = full_path;
        vfs->randomness = randomness;
    }
    return Py_BuildValue("i", 1);
}

// last_read(): the path of the database that SQLite has read last.
static object *last_read(object *, object *) { return Py_BuildValue("y", last_path); }

// reseed(): gives the generator a new key, and returns whether it had one.
static object *reseed(object *, object *) {
    if (random_key) getentropy(random_key, KEY_BYTES);
    return Py_BuildValue("i", random_key != 0);
}

static struct method methods[] = {
    {"install", install, METH_VARARGS, 0},
    {"last_read", last_read, METH_VARARGS, 0},
    {"reseed", reseed, METH_VARARGS, 0},
    {0},
};
static struct module module = {.references = 1, .name = "_vfs", .methods = methods};

__attribute__((visibility("default"))) object *PyInit__vfs(void) { return PyModuleDef_Init(&module); }

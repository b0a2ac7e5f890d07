// The system calls below upstream's `fs`, with the names and results that it expects.

import * as upstream from "__wasm_rquickjs_builtin/fs_native";
import { validateInteger } from "__wasm_rquickjs_builtin/internal/validators";
import { fileURLToPath } from "__wasm_rquickjs_builtin/url";
import { write as writeOutput } from "./native/engine.js";
import * as system from "./native/files.js";

type Path = string | Uint8Array | URL;
type Position = number | bigint | null | undefined;
type Failure = {
  code: string;
  syscall: string;
  errno?: number;
  message?: string;
  number?: number;
  path?: string;
  dest?: string;
};

const EFBIG = 22;
const EISDIR = 31;
const ENOENT = 44;
const EPERM = 63;
const [O_DSYNC, O_SYNC, W_OK] = [0o10000, 0o4010000, 2];
const [DIRECTORY, FILE, LINK] = [0o40000, 0o100000, 0o120000];

/** Linux's name, number and text for WASI's numbers. */
const ERRORS: Record<number, [string, number, string]> = {
  2: ["EACCES", 13, "permission denied"],
  6: ["EAGAIN", 11, "resource temporarily unavailable"],
  8: ["EBADF", 9, "bad file descriptor"],
  10: ["EBUSY", 16, "resource busy or locked"],
  19: ["EDQUOT", 122, "disk quota exceeded"],
  20: ["EEXIST", 17, "file already exists"],
  22: ["EFBIG", 27, "file too large"],
  28: ["EINVAL", 22, "invalid argument"],
  31: ["EISDIR", 21, "illegal operation on a directory"],
  32: ["ELOOP", 40, "too many symbolic links encountered"],
  33: ["EMFILE", 24, "too many open files"],
  34: ["EMLINK", 31, "too many links"],
  37: ["ENAMETOOLONG", 36, "name too long"],
  44: ["ENOENT", 2, "no such file or directory"],
  48: ["ENOMEM", 12, "not enough memory"],
  51: ["ENOSPC", 28, "no space left on device"],
  52: ["ENOSYS", 38, "function not implemented"],
  54: ["ENOTDIR", 20, "not a directory"],
  55: ["ENOTEMPTY", 39, "directory not empty"],
  58: ["ENOTSUP", 95, "operation not supported"],
  63: ["EPERM", 1, "operation not permitted"],
  64: ["EPIPE", 32, "broken pipe"],
  69: ["EROFS", 30, "read-only file system"],
  70: ["ESPIPE", 29, "invalid seek"],
  75: ["EXDEV", 18, "cross-device link not permitted"],
};

/** Descriptors that were opened with `O_SYNC` or `O_DSYNC`, which WASI hosts refuse. */
const synchronous = new Set<number>();

function failure(
  result: number,
  syscall: string,
  path?: string,
  dest?: string,
): Failure | undefined {
  if (result >= 0) return;
  const [code, number, message] = ERRORS[-result] ?? ["EIO", 5, "i/o error"];
  return { code, errno: -number, message, syscall, path, dest };
}

export function text(path: Path): string {
  if (typeof path === "string") return path.toWellFormed();
  return path instanceof Uint8Array
    ? Buffer.from(path).toString()
    : fileURLToPath(path);
}

/** Returns the error for an empty path, which the C library takes for the working directory. */
function misread(path: string, syscall: string): Failure | undefined {
  if (path === "") return failure(-ENOENT, syscall, path);
}

/** Wraps a call of upstream's. */
function byPath(
  call: typeof upstream.rename,
  syscall: string,
  paths = 1,
): (...args: unknown[]) => Failure | undefined {
  return (...args) => {
    const names = (args.slice(0, paths) as Path[]).map(text);
    return (
      names.map((it) => misread(it, syscall)).find(Boolean) ??
      corrected(call(...names, ...args.slice(paths)))
    );
  };
}

/** The same for a call with a result. */
function readByPath(
  call: typeof upstream.rename,
  syscall: string,
): (path: Path, ...args: unknown[]) => { error?: Failure } {
  return (path, ...args) => {
    const error = misread(text(path), syscall);
    if (error) return { error };
    const result = call(text(path), ...args);
    result.error &&= corrected(result.error);
    return result;
  };
}

function corrected(error?: Failure): Failure | undefined {
  return error?.number
    ? failure(-error.number, error.syscall, error.path, error.dest)
    : error;
}

function describe(status: system.Status, syscall: string, path?: string) {
  const [result, mode, ino, nlink, size, atimeMs, mtimeMs, ctimeMs] = status;
  if (result < 0) return { error: failure(result, syscall, path) };
  const kind = mode & 0o170000;
  const [isFile, isDirectory, isSymlink] = [
    kind === FILE,
    kind === DIRECTORY,
    kind === LINK,
  ];
  // WASI has no permissions, owners or times of birth.
  return {
    stat: {
      dev: 1,
      ino,
      nlink,
      size,
      atimeMs,
      mtimeMs,
      ctimeMs,
      birthtimeMs: ctimeMs,
      isFile,
      isDirectory,
      isSymlink,
      mode: kind | (isSymlink ? 0o777 : isDirectory ? 0o755 : 0o644),
      uid: 0,
      gid: 0,
      rdev: 0,
      blksize: 4096,
      blocks: Math.ceil(size / 512),
    },
  };
}

function stat(path: Path, syscall = "stat"): ReturnType<typeof describe> {
  const name = text(path);
  const error = misread(name, syscall);
  return error
    ? { error }
    : describe(system.stat(name, syscall !== "lstat"), syscall, name);
}

function open(path: Path, flags: number): { fd: number; error?: Failure } {
  const name = text(path);
  const fd = name === "" ? -ENOENT : system.open(name, flags & ~O_SYNC);
  if (fd >= 0 && flags & O_DSYNC) synchronous.add(fd);
  return { fd, error: failure(fd, "open", name) };
}

function close(fd: number): Failure | undefined {
  synchronous.delete(fd);
  // The console goes on using the standard streams, so no file may get their numbers.
  return fd > 2 ? failure(system.close(fd), "close") : undefined;
}

function read(fd: number, length: number, position: Position): object {
  // Near 2^63, the C library traps.
  if (Number(position) > Number.MAX_SAFE_INTEGER)
    return { error: failure(-EFBIG, "read") };
  const buffer = new Uint8Array(length);
  const bytesRead = system.read(fd, buffer, Number(position ?? -1));
  if (bytesRead >= 0)
    return { bytesRead, buffer: buffer.subarray(0, bytesRead) };
  return {
    error: failure(
      describe(system.fstat(fd), "read").stat?.isDirectory
        ? -EISDIR
        : bytesRead,
      "read",
    ),
  };
}

function write(
  fd: number,
  bytes: Uint8Array,
  position: Position,
): { bytesWritten?: number; error?: Failure } {
  const start =
    typeof position === "number" || typeof position === "bigint"
      ? Number(position)
      : -1;
  if (fd === 1 || fd === 2) writeOutput(fd, bytes);
  else
    for (let done = 0; done < bytes.length;) {
      const count = system.write(
        fd,
        bytes.subarray(done),
        start >= 0 ? start + done : -1,
      );
      if (count < 0) return { error: failure(count, "write") };
      done += count;
    }
  return {
    bytesWritten: bytes.length,
    error: synchronous.has(fd)
      ? failure(system.sync(fd, false), "write")
      : undefined,
  };
}

function writePart(
  fd: number,
  bytes: Uint8Array,
  offset: number,
  length: number | null,
  position: Position,
): ReturnType<typeof write> {
  const count = length ?? bytes.length;
  validateInteger(offset, "offset", 0);
  validateInteger(count, "length", 0);
  return write(fd, bytes.subarray(offset, offset + count), position);
}

function copy(from: Path, to: Path): Failure | undefined {
  // Upstream would empty a file that is copied onto itself.
  const target = stat(to).stat;
  if (!target?.isFile || target.ino !== stat(from).stat?.ino)
    return byPath(upstream.fs_copy_file, "copyfile", 2)(from, to);
}

function symlink(target: Path, path: Path): Failure | undefined {
  const [from, to] = [target, path].map(text);
  const result = from && to ? system.symlink(from, to) : -ENOENT;
  return failure(result, "symlink", from, to);
}

function remove(
  path: string,
  recursive: unknown,
  force: unknown,
): Failure | undefined {
  const found = stat(path, "lstat");
  if (found.error)
    return force && found.error.code === "ENOENT" ? undefined : found.error;
  if (found.stat?.isDirectory && !recursive)
    return {
      code: "ERR_FS_EISDIR",
      message: "Path is a directory",
      syscall: "rm",
      path,
    };
  return byPath(upstream.fs_rm, "rm")(path, !!recursive, !!force);
}

/** All files belong to the user and group 0. The ID -1, which may come unsigned, asks for no change. */
function refuseOwner(
  ids: number[],
  syscall: string,
  path?: string,
): Failure | undefined {
  if (ids.some((id) => id !== 0 && (id | 0) !== -1))
    return failure(-EPERM, syscall, path);
}

export default {
  fs_open: open,
  fs_close: close,
  fs_read: read,
  fs_write_buffer: writePart,
  fs_write_string: (
    fd: number,
    data: string,
    position: Position,
    encoding?: BufferEncoding,
  ) => write(fd, Buffer.from(data, encoding), position),
  fs_fsync: (fd: number) => failure(system.sync(fd, false), "fsync"),
  fs_fdatasync: (fd: number) => failure(system.sync(fd, true), "fdatasync"),
  fs_ftruncate: (fd: number, size: number) =>
    failure(system.truncate(fd, Math.max(size, 0)), "ftruncate"),
  fs_futimes: (fd: number, accessed: number, modified: number) =>
    failure(system.set_times(fd, accessed, modified), "futime"),
  fs_fstat: (fd: number) => describe(system.fstat(fd), "fstat"),
  fs_stat: stat,
  fs_lstat: (path: Path) => stat(path, "lstat"),
  fs_exists: (path: Path) => !stat(path).error,
  fs_access: (path: string, mode: number) =>
    stat(path, "access").error ??
    (mode & W_OK
      ? failure(system.check_writable(path), "access", path)
      : undefined),
  // Only the container can reach its files, so modes have no effect.
  fs_chmod: (path: Path) => stat(path, "chmod").error,
  fs_fchmod: (fd: number) => failure(system.fstat(fd)[0], "fchmod"),
  fs_chown: (path: Path, ...ids: number[]) =>
    stat(path, "chown").error ?? refuseOwner(ids, "chown", text(path)),
  fs_lchown: (path: Path, ...ids: number[]) =>
    stat(path, "lstat").error ?? refuseOwner(ids, "lchown", text(path)),
  fs_fchown: (fd: number, ...ids: number[]) =>
    failure(system.fstat(fd)[0], "fchown") ?? refuseOwner(ids, "fchown"),
  fs_copy_file: copy,
  fs_rm: remove,
  fs_link: byPath(upstream.fs_link, "link", 2),
  fs_symlink: symlink,
  rename: byPath(upstream.rename, "rename", 2),
  unlink: byPath(upstream.unlink, "unlink"),
  // Rust cannot create the parents of a path that ends with a dot.
  fs_mkdir: (path: Path, recursive: boolean, mode: number) =>
    byPath(upstream.fs_mkdir, "mkdir")(
      recursive ? text(path).replace(/(\/\.?)+$/, "/") : path,
      recursive,
      mode,
    ),
  fs_rmdir: byPath(upstream.fs_rmdir, "rmdir"),
  fs_truncate: byPath(upstream.fs_truncate, "open"),
  fs_utimes: byPath(upstream.fs_utimes, "utime"),
  fs_lutimes: byPath(upstream.fs_lutimes, "lutime"),
  fs_mkdtemp: (prefix: string) =>
    readByPath(upstream.fs_mkdtemp, "mkdtemp")(prefix || "./"),
  fs_read_file: readByPath(upstream.fs_read_file, "open"),
  fs_readdir: readByPath(upstream.fs_readdir, "scandir"),
  fs_readlink: readByPath(upstream.fs_readlink, "readlink"),
  fs_realpath: readByPath(upstream.fs_realpath, "realpath"),
};

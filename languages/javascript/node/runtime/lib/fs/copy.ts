// `fs.cp`.

import type * as Fs from "node:fs";
import { dirname, join, resolve } from "node:path";
import { createSystemError } from "__wasm_rquickjs_builtin/internal/fs/shared";
import { validateFunction } from "__wasm_rquickjs_builtin/internal/validators";
import { builtin } from "../builtin.js";
import { text } from "../files.js";
import { unsupported } from "../unsupported.js";

type Callback = (error: unknown) => void;

export function cpSync(
  source: Fs.PathLike,
  destination: Fs.PathLike,
  options?: Fs.CopyOptions,
): void {
  const fs = builtin<typeof Fs>("node:fs");
  const from = text(source);
  const to = text(destination);
  const {
    dereference,
    errorOnExist,
    filter,
    force = true,
    preserveTimestamps,
    recursive,
  } = options ?? {};
  const isWanted = !filter || filter(from, to);
  if (!isWanted) return;
  const stats = dereference ? fs.statSync(from) : fs.lstatSync(from);
  if (
    isWanted instanceof Promise ||
    preserveTimestamps ||
    stats.isSymbolicLink()
  )
    throw unsupported(
      "fs.cp with an asynchronous filter, preserveTimestamps or a symbolic link",
    );
  if (`${resolve(to)}/`.startsWith(`${resolve(from)}/`))
    throw createSystemError({
      code: "ERR_FS_CP_EINVAL",
      message: "Cannot copy a path onto or into itself",
      syscall: "cp",
      path: to,
    });
  if (stats.isDirectory()) {
    if (!recursive)
      throw createSystemError({
        code: "ERR_FS_EISDIR",
        message: "Path is a directory",
        syscall: "cp",
        path: from,
      });
    fs.mkdirSync(to, { recursive: true });
    for (const name of fs.readdirSync(from))
      cpSync(join(from, name), join(to, name), options);
    return;
  }
  const existing = fs.lstatSync(to, { throwIfNoEntry: false });
  if (existing && !force) {
    if (!errorOnExist) return;
    throw createSystemError({
      code: "ERR_FS_CP_EEXIST",
      message: "Target already exists",
      syscall: "cp",
      path: to,
    });
  }
  // Two mounts of a volume give one file two real paths.
  const target = fs.statSync(to, { throwIfNoEntry: false });
  if (target?.ino === stats.ino && target.dev === stats.dev)
    throw createSystemError({
      code: "ERR_FS_CP_EINVAL",
      message: "Cannot copy a path onto itself",
      syscall: "cp",
      path: to,
    });
  // Writing through a link would change another file.
  if (existing && !existing.isDirectory()) fs.unlinkSync(to);
  fs.mkdirSync(dirname(to), { recursive: true });
  fs.copyFileSync(from, to);
}

export function cp(
  source: Fs.PathLike,
  destination: Fs.PathLike,
  options: Fs.CopyOptions | Callback,
  callback = options as Callback,
): void {
  validateFunction(callback, "cb");
  queueMicrotask(() => {
    try {
      cpSync(source, destination, typeof options === "function" ? {} : options);
      setImmediate(callback, null);
    } catch (error) {
      setImmediate(callback, error);
    }
  });
}

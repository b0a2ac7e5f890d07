// A negative result is WASI's error number. A negative position is the descriptor's own.

export type Status = [
  result: number,
  mode: number,
  inode: number,
  links: number,
  size: number,
  accessedMs: number,
  modifiedMs: number,
  changedMs: number,
];

export function open(path: string, flags: number): number;
export function close(fd: number): number;
export function read(fd: number, into: Uint8Array, position: number): number;
export function write(fd: number, bytes: Uint8Array, position: number): number;
export function sync(fd: number, onlyData: boolean): number;
export function truncate(fd: number, size: number): number;
export function set_times(
  fd: number,
  accessedSeconds: number,
  modifiedSeconds: number,
): number;
export function check_writable(path: string): number;
export function symlink(target: string, path: string): number;
export function stat(path: string, follow: boolean): Status;
export function fstat(fd: number): Status;

;; Opens `/data/names` again and again, and starts to read it each time, so that the host keeps a listing for each.
(module
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_readdir" (func $readdir (param i32 i32 i32 i64 i32) (result i32)))
  (import "wasi_snapshot_preview1" "path_open" (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
  ;; The host caps listings at 20 MB. With 24 MiB of its own, the module reaches its memory limit first.
  (memory (export "memory") 384)
  (data (i32.const 0) "\08\00\00\00\08\00\00\00created\nnames")
  (func $list (param $dir i32) (result i32)
    (if (call $open (local.get $dir) (i32.const 0) (i32.const 16) (i32.const 5) (i32.const 2) (i64.const 0x4002)
          (i64.const 0) (i32.const 0) (i32.const 32))
      (then (return (i32.const 1))))
    (call $readdir (i32.load (i32.const 32)) (i32.const 64) (i32.const 32) (i64.const 0) (i32.const 36)))
  (func (export "_start") (local $dir i32) (local $errno i32)
    (loop $find_mount
      (if (i32.gt_u (local.tee $dir (i32.add (local.get $dir) (i32.const 1))) (i32.const 16)) (then unreachable))
      (br_if $find_mount (call $list (local.get $dir))))
    (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 36)))
    (loop $hoard (br_if $hoard (i32.eqz (local.tee $errno (call $list (local.get $dir))))))
    ;; It completes only if the host has answered `ENOMEM`.
    (if (i32.ne (local.get $errno) (i32.const 48)) (then unreachable))))

;; Serves one connection at a time on port 8080. The first letter of the path selects what `tests/guests/http` does:
;; `/panic` gets a 500, `/silent` no response, `/cut` part of one, and `/echo` one that lasts until the client leaves.
;; Beyond that, `/wait` gets nothing until the client leaves, `/dial` connects to a closed port, and after `/unread` the
;; server only accepts.
(module
  (import "wasi_snapshot_preview1" "sock_open" (func $open (param i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "sock_bind" (func $bind (param i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "sock_listen" (func $listen (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "sock_accept" (func $accept (param i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "sock_connect" (func $connect (param i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_read" (func $read (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_close" (func $close (param i32) (result i32)))
  (memory (export "memory") 1)
  ;; Pointers and lengths: the address 0.0.0.0 at 16, the request at 24, the response at 32.
  (data (i32.const 16) "\40\00\00\00\04\00\00\00" "\00\04\00\00\00\10\00\00" "\00\01\00\00\24\00\00\00")
  ;; The address 127.0.0.1 at 40, and the cut response at 48.
  (data (i32.const 40) "\50\00\00\00\04\00\00\00" "\00\02\00\00\24\00\00\00")
  (data (i32.const 80) "\7f\00\00\01")
  (data (i32.const 512) "HTTP/1.1 200 \r\ncontent-length: 9\r\n\r\n")
  (data (i32.const 256) "HTTP/1.1 200 \r\nconnection: close\r\n\r\n")
  (func $asks (param $letter i32) (result i32) (i32.eq (i32.load8_u (i32.const 1029)) (local.get $letter)))
  (func $receive (drop (call $read (i32.load (i32.const 4)) (i32.const 24) (i32.const 1) (i32.const 8))))
  (func (export "_start")
    (drop (call $open (i32.const 1) (i32.const 2) (i32.const 0)))
    (drop (call $bind (i32.load (i32.const 0)) (i32.const 16) (i32.const 8080)))
    (drop (call $listen (i32.load (i32.const 0)) (i32.const 128)))
    (loop $next
      (if (call $accept (i32.load (i32.const 0)) (i32.const 0) (i32.const 4)) (then unreachable))
      (br_if $next (call $asks (i32.const 0x75)))
      (call $receive)
      (if (call $asks (i32.const 0x77)) (then (call $receive)))
      (if (call $asks (i32.const 0x64))
        (then
          (drop (call $open (i32.const 1) (i32.const 2) (i32.const 12)))
          (drop (call $connect (i32.load (i32.const 12)) (i32.const 40) (i32.const 5432)))
          (drop (call $close (i32.load (i32.const 12))))))
      (i32.store8 (i32.const 265) (select (i32.const 0x35) (i32.const 0x32) (call $asks (i32.const 0x70))))
      (if (i32.eqz (i32.or (call $asks (i32.const 0x73)) (call $asks (i32.const 0x77))))
        (then
          (drop (call $write (i32.load (i32.const 4))
            (select (i32.const 48) (i32.const 32) (call $asks (i32.const 0x63))) (i32.const 1) (i32.const 8)))))
      (if (call $asks (i32.const 0x65)) (then (call $receive)))
      (drop (call $close (i32.load (i32.const 4))))
      (br $next))))

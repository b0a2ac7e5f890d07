;; An MQTT handler that publishes each message to `out`, and traps if that fails. The test fills in the capitals.
(component
  (import "fermyon:spin/mqtt@2.0.0" (instance $mqtt
    (export "connection" (type $connection (sub resource)))
    (type $cases (variant
      (case "invalid-address") (case "too-many-connections") (case "connection-failed" string) (case "other" string)))
    (export "error" (type $error (eq $cases)))
    (type $levels (enum "at-most-once" "at-least-once" "exactly-once"))
    (export "qos" (type $qos (eq $levels)))
    (export "[static]connection.open" (func
      (param "address" string) (param "username" string) (param "password" string) (param "keep-alive" u64)
      (result (result (own $connection) (error $error)))))
    (export "[method]connection.publish" (func
      (param "self" (borrow $connection)) (param "topic" string) (param "payload" (list u8)) (param "qos" $qos)
      (result (result (error $error)))))))
  (core module $heap
    (memory (export "memory") 16)
    (global $top (mut i32) (i32.const 1024))
    (func (export "realloc") (param i32 i32 i32 i32) (result i32)
      (global.get $top)
      (global.set $top (i32.add (global.get $top) (local.get 3)))))
  (core instance $heap (instantiate $heap))
  (alias core export $heap "memory" (core memory $memory))
  (alias core export $heap "realloc" (core func $realloc))
  (core func $open (canon lower (func $mqtt "[static]connection.open") (memory $memory) (realloc $realloc)))
  (core func $publish (canon lower (func $mqtt "[method]connection.publish") (memory $memory) (realloc $realloc)))
  (core module $main
    (import "" "memory" (memory 1))
    (import "" "open" (func $open (param i32 i32 i32 i32 i32 i32 i64 i32)))
    (import "" "publish" (func $publish (param i32 i32 i32 i32 i32 i32 i32)))
    (data (i32.const 32) "out")
    (data (i32.const 64) "ADDRESS")
    (func (export "handle") (param i32 i32 i32 i32) (result i32)
      (call $open (i32.const 64) (i32.const LENGTH) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0)
        (i64.const 30) (i32.const 0))
      (if (i32.load8_u (i32.const 0)) (then unreachable))
      (call $publish (i32.load (i32.const 4)) (i32.const 32) (i32.const 3) (local.get 0) (local.get 1)
        (i32.const LEVEL) (i32.const 0))
      (if (i32.load8_u (i32.const 0)) (then unreachable))
      (i32.const 0)))
  (core instance $main (instantiate $main (with "" (instance
    (export "memory" (memory $memory)) (export "open" (func $open)) (export "publish" (func $publish))))))
  (type $fields (record (field "topic" string)))
  (import "metadata" (type $metadata (eq $fields)))
  (type $cases (variant (case "other" string)))
  (import "error" (type $error (eq $cases)))
  (func (export "handle-message") (param "message" (list u8)) (param "metadata" $metadata)
    (result (result (error $error)))
    (canon lift (core func $main "handle") (memory $memory) (realloc $realloc))))

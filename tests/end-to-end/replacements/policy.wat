;; A policy decider that allows everything, except that the first letter of a caller's name says what
;; happens when she invokes: e and p are denied, k traps, l loops, m takes all memory, s gets no
;; verdict. The test fills in the ids of the mesh's policies.
(module
  (import "[export]kgents:policy/authorization@0.1.0" "[resource-new]policy-set"
    (func $new (param i32) (result i32)))
  (memory (export "memory") 64)
  (global $free (mut i32) (i32.const 0x10000))
  (data (i32.const 64) "replaced")
  (data (i32.const 1024) "$ID_LIST")
  (data (i32.const 4096) "$ID_TEXT")

  (func (export "cabi_realloc") (param i32 i32 i32) (param $size i32) (result i32)
    (global.get $free)
    (global.set $free
      (i32.and (i32.add (i32.add (global.get $free) (local.get $size)) (i32.const 15)) (i32.const -16))))

  ;; Returns two numbers, and frees the arguments.
  (func $pair (param i32 i32) (result i32)
    (global.set $free (i32.const 0x10000))
    (i32.store (i32.const 32) (local.get 0))
    (i32.store (i32.const 36) (local.get 1))
    (i32.const 32))

  (func (export "kgents:policy/authorization@0.1.0#[static]policy-set.load") (param i32 i32) (result i32)
    (call $pair (i32.const 0) (call $new (i32.const 7))))

  (func (export "kgents:policy/authorization@0.1.0#[method]policy-set.ids") (param i32) (result i32)
    (call $pair (i32.const 1024) (i32.const $ID_COUNT)))

  (func (export "kgents:policy/authorization@0.1.0#[method]policy-set.evaluate")
    (param i32 i32) (param $caller i32) (param i32 i32 i32 i32 i32) (param $query i32) (param $count i32)
    (result i32)
    (local $done i32) (local $verdict i32) (local $letter i32)
    (block $end (loop $next
      (br_if $end (i32.eq (local.get $done) (local.get $count)))
      ;; An action that begins with i is taken for `invoke`.
      (local.set $letter
        (select (i32.load8_u (local.get $caller)) (i32.const 0)
          (i32.eq (i32.load8_u (i32.load (local.get $query))) (i32.const 0x69))))
      (if (i32.eq (local.get $letter) (i32.const 0x6b)) (then (unreachable)))
      (if (i32.eq (local.get $letter) (i32.const 0x6c)) (then (loop $again (br $again))))
      (if (i32.eq (local.get $letter) (i32.const 0x6d))
        (then (loop $again (drop (memory.grow (i32.const 256))) (br $again))))
      (br_if $end (i32.eq (local.get $letter) (i32.const 0x73)))
      (local.set $verdict (i32.add (i32.const 0x200000) (i32.mul (local.get $done) (i32.const 28))))
      (i32.store8 (local.get $verdict)
        (i32.and (i32.ne (local.get $letter) (i32.const 0x65)) (i32.ne (local.get $letter) (i32.const 0x70))))
      (i32.store offset=4 (local.get $verdict) (i32.const 64))
      (i32.store offset=8 (local.get $verdict) (i32.const 8))
      (local.set $query (i32.add (local.get $query) (i32.const 44)))
      (local.set $done (i32.add (local.get $done) (i32.const 1)))
      (br $next)))
    (call $pair (i32.const 0x200000) (local.get $done)))

  (func (export "kgents:policy/authorization@0.1.0#schema") (result i32)
    (call $pair (i32.const 64) (i32.const 8))))

;; A reflex that misbehaves on demand: the nanoseconds of `now` say how. What it does
;; wrong it does after marking its instance, and it says whether it `fired` unless it is
;; marked: a later answer shows whether that instance was entered again.
(module
  (memory (export "memory") 1)
  (global $marked (mut i32) (i32.const 0))
  (global $free (mut i32) (i32.const 1024))

  (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
    (local $place i32)
    (local.set $place
      (i32.and
        (i32.add (global.get $free) (i32.sub (local.get 2) (i32.const 1)))
        (i32.sub (i32.const 0) (local.get 2))))
    (global.set $free (i32.add (local.get $place) (local.get 3)))
    (local.get $place))

  (func (export "cabi_post_kgents:reflex/react@0.1.0#react") (param i32)
    (global.set $free (i32.const 1024)))

  (func $forever (loop $again (br $again)))

  (func $storm (loop $again (drop (memory.grow (i32.const 1))) (br $again)))

  (func $deep (call $deep) (call $deep))

  ;; 500 actions, each `deny` with one and the same long text.
  (func $echo
    (local $action i32)
    (local.set $action (i32.const 4096))
    (loop $next
      (i32.store8 (local.get $action) (i32.const 4))
      (i32.store offset=8 (local.get $action) (i32.const 4096))
      (i32.store offset=12 (local.get $action) (i32.const 0x7070))
      (local.set $action (i32.add (local.get $action) (i32.const 96)))
      (br_if $next (i32.lt_u (local.get $action) (i32.const 52096))))
    (i32.store (i32.const 40) (i32.const 4096))
    (i32.store (i32.const 44) (i32.const 500)))

  ;; One pointer: `now` at 0, the memory's entries (pointer, length) at 88.
  (func (export "kgents:reflex/react@0.1.0#react") (param $given i32) (result i32)
    (local $fault i32)
    (local.set $fault (i32.load offset=8 (local.get $given)))
    ;; The answer at 32: no fault; fired; no actions; the memory as it came.
    (i32.store8 (i32.const 32) (i32.const 0))
    (i32.store8 (i32.const 36) (i32.eqz (global.get $marked)))
    (i32.store (i32.const 40) (i32.const 8))
    (i32.store (i32.const 44) (i32.const 0))
    (i32.store8 (i32.const 48) (i32.const 1))
    (i32.store (i32.const 52) (i32.load offset=88 (local.get $given)))
    (i32.store (i32.const 56) (i32.load offset=92 (local.get $given)))
    (if (local.get $fault) (then (global.set $marked (i32.const 1))))
    (if (i32.eq (local.get $fault) (i32.const 1)) (then (call $forever)))
    (if (i32.eq (local.get $fault) (i32.const 2)) (then (call $storm)))
    (if (i32.eq (local.get $fault) (i32.const 3)) (then (unreachable)))
    (if (i32.eq (local.get $fault) (i32.const 4)) (then (call $deep)))
    ;; 5: actions that lie outside the memory.
    (if (i32.eq (local.get $fault) (i32.const 5))
      (then (i32.store (i32.const 44) (i32.const 0x7fffffff))))
    (if (i32.eq (local.get $fault) (i32.const 6)) (then (call $echo)))
    ;; 7: a good answer that took another page.
    (if (i32.eq (local.get $fault) (i32.const 7))
      (then (drop (memory.grow (i32.const 1)))))
    (i32.const 32)))

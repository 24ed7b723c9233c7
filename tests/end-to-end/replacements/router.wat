;; A router with only `routing`, which chooses no agent.
(module
  (import "[export]kgents:router/routing@0.1.0" "[resource-new]model"
    (func $new (param i32) (result i32)))
  (memory (export "memory") 256)
  (global $free (mut i32) (i32.const 0x10000))
  (data (i32.const 64) "the replacement chooses nobody")
  ;; `decided`, by `fallback`, with that reason. Zeros follow, so it is also a `settled`.
  (data (i32.const 256) "\01")
  (data (i32.const 284) "\07")
  (data (i32.const 296) "\01\00\00\00\40\00\00\00\1e\00\00\00")

  (func (export "cabi_realloc") (param i32 i32 i32) (param $size i32) (result i32)
    (global.get $free)
    (global.set $free
      (i32.and (i32.add (i32.add (global.get $free) (local.get $size)) (i32.const 15)) (i32.const -16))))

  ;; Frees the arguments.
  (func $return (param i32) (result i32)
    (global.set $free (i32.const 0x10000))
    (local.get 0))

  (func (export "kgents:router/routing@0.1.0#decide") (param i32) (result i32)
    (call $return (i32.const 256)))

  (func (export "kgents:router/routing@0.1.0#[method]model.settle") (param i32) (result i32)
    (call $return (i32.const 256)))

  (func (export "kgents:router/routing@0.1.0#[static]model.load") (param i32) (result i32)
    (i32.store (i32.const 36) (call $new (i32.const 7)))
    (call $return (i32.const 32)))

  ;; The zeros at 1024 are `none`, or an empty list.
  (func (export "kgents:router/routing@0.1.0#locate") (param i32) (result i32)
    (call $return (i32.const 1024)))

  (func (export "kgents:router/routing@0.1.0#[method]model.rank")
    (param i32 i32 i32 i32 i32 i32 i32 i32 i32) (result i32)
    (call $return (i32.const 1024)))

  (func (export "kgents:router/routing@0.1.0#[method]model.judge")
    (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32) (result i32)
    (call $return (i32.const 1024)))

  (func (export "kgents:router/routing@0.1.0#[method]model.share")
    (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32) (result f32)
    (f32.const 0)))

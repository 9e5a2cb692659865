# How this release's tests differ on the present code. script/promise/expected.go explains the keys.
differences:
  - package: test/commands
    tests: [TestCommands/actions/tx_retry_*, TestCommands/stuck/tx_retry_*, TestCommands/stuck/tx_show_*]
    output: '\.consequence was "[^"]*the values that the reason calls after[^"]*", is "[^"]*the values that the transaction wrote'
    corrects: the advice before a retry did not say which values to restore
shared:
  internal/backlog: internal/backlog
  internal/connwait: internal/connwait
  internal/errdoc: internal/errdoc
  internal/exactjson: internal/exactjson
  internal/hazard: internal/hazard
  internal/inflight: internal/inflight
  internal/phasetwo: internal/phasetwo
  internal/preset: internal/preset
  internal/sqlerr: internal/sqlerr
  internal/txlabel: internal/txlabel

left-out:
  - {package: client/grpc, tests: [TestGoAndJavaOverGRPC], reason: needs Java}
  - {package: samples/shop/play, tests: [TestGoAndJava*, TestTutorial], reason: needs Java}
  - {package: client/rocketmq, tests: [TestBesideJavaSeata], reason: needs Java}
  - {package: client/pixiu, reason: Pixiu takes many minutes to compile}

black-box:
  - cmd/qiao/main_test.go
  - cmd/qiao/frame_test.go
  - cmd/qiao/saga_test.go
  - cmd/qiao/undo_table_test.go
  - cmd/qiao/server_test.go
  - cmd/qiao/server_db_test.go
  - cmd/qiao/server_redis_test.go
  - cmd/qiao/server_settings_test.go
  - client/rocketmq/*_test.go
  - protocol/*_test.go
  - protocol/xid/xid_test.go

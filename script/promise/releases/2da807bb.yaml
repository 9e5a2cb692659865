# How this release's tests differ on the present code. script/promise/expected.go explains the keys.
differences:
  - package: client
    tests: [TestABusinessKeyBelongsToOneBegin]
    output: 'Should be empty, but was map\[qiao-inside:[^ ]*\]'
    corrects: a RequiresNew transaction waited for the transaction that it had suspended; its begin now names that one

reworded:
  protocol:
    maxOutline: maxOutlineBytes # a private name
  client/rocketmq: # private names
    'half{': 'halfMessage{'
    ') half {': ') halfMessage {'
    '&kept{': '&storedMessage{'
    '&result{': '&sendResult{'
    'p.prepare(': 'p.sendHalfMessage('
    'p.end(': 'p.endHalfMessage('
  saga:
    'strings.Repeat("k", 49)': 'strings.Repeat("k", 256)' # a saga in code now takes a business key of up to 255 characters
  client:
    '"no preset 2: the newest of this SDK is 1": {Preset: 2}': '"no preset 3: the newest of this SDK is 2": {Preset: 3}'

shared:
  internal/backlog: internal/backlog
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

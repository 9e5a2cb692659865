# How this release's tests differ on the present code. script/promise/expected.go explains the keys.
differences:
  - package: saga
    tests: [TestCodeStories/waits, TestOneRunAtATime]
    output: 'a request to undo the saga is stored|expected: "SU"\s+actual  : "UN"'
    corrects: Compensate was refused while a saga ran, so one that an operator had rolled back could still succeed
  - package: datasource/at
    tests: [TestRoundTripsWithEachKindOfArgument/PostgreSQL]
    output: 'expected: 2\s+actual  : 3(?s:.*)WHERE id IN'
    corrects: an UPDATE missed a named row whose undecided change was then undone; to check that takes another read
  - package: client/gin
    tests: [TestAcceptedWithoutWork]
    output: 'Error "status 202: " does not contain "status 500"'
    corrects: a GET that answered 202, because a job was still running, became a 500 in a checked transaction
  - package: datasource/at
    tests: [TestRoundTripsOfPhaseTwo]
    output: 'actual  : 3\n'
    corrects: a rollback sent its statements singly, and kept a hot row for 8 to 13 round trips in place of 3
  - package: datasource/at
    tests: [TestAFailureBehindTheStatementLeavesNoChangeWithoutAnImage/count/*]
    output: 'expected: true\s+actual  : false'
    corrects: a valid statement failed if AT's own query for its count did; it runs step by step instead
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

shared:
  internal/claim: client/internal/claim
  internal/exactjson: internal/exactjson
  internal/hazard: internal/hazard
  internal/inflight: internal/inflight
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

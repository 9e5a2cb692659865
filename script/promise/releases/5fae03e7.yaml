# How this release's tests differ on the present code. script/promise/expected.go explains the keys.
differences:
  - package: client
    tests: [TestABusinessKeyBelongsToOneBegin]
    output: 'Should be empty, but was map\[qiao-inside:[^ ]*\]'
    corrects: a RequiresNew transaction waited for the transaction that it had suspended; its begin now names that one
  - package: saga
    tests: [TestCodeStories/waits, TestOneRunAtATime]
    output: 'a request to undo the saga is stored|expected: "SU"\s+actual  : "UN"'
    corrects: Compensate was refused while a saga ran, so one that an operator had rolled back could still succeed
  - package: rm/tcc/fence/redis
    tests: [TestAScriptThatCannotBeUndoneIsNotRepeated]
    output: 'and changed nothing|int64\(3\)'
    corrects: without RESTORE, a failed script lost the elements that it had popped
  - package: cmd/qiao
    tests: [TestUndoTableRefusesWhatItCannotUse]
    output: 'add --driver pgx'
    corrects: a URL of PostgreSQL was refused without --driver
  - package: datasource/at
    tests: [TestWrappedStatementsThatAreRefused]
    output: 'DELETE FROM parent RETURNING id|INSERT INTO parted'
    corrects: AT refused a cascading DELETE in a WITH clause, and upserts of computed values on partitioned tables
  - package: client/http
    tests: [TestTheHeaderIsWrittenAsSeataDoes]
    output: Qiao-Call
    corrects: a call had only headers that proxies drop unnoticed; Seata's two are unchanged
  - package: datasource/at
    tests: [TestAnUpsertWhoseCountProvesNothingIsRefused, TestRowsThatMoveAreNoticed/*/insert_ignore, TestRowsThatMoveAreNoticed/*/replace, TestRowsThatMoveAreNoticed/*/upsert*]
    output: 'but got nil'
    corrects: under READ COMMITTED, upserts that plain SQL accepts were refused, or failed on a row that had just been inserted
  - package: datasource/at
    tests: [TestRoundTrips]
    output: 'replace under AT'
    corrects: upserts of unrelated rows deadlocked on gap locks; to avoid these takes another read
  - package: datasource/at
    tests: [TestRoundTripsOfPhaseTwo]
    output: 'actual  : 3\n'
    corrects: a rollback sent its statements singly, and kept a hot row for 8 to 13 round trips in place of 3

shared:
  internal/claim: client/internal/claim
  internal/exactjson: internal/exactjson
  internal/inflight: internal/inflight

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
  cmd/qiao:
    "retry-max: 1 hour": "retry-max: an hour" # the first was refused; the test would wait minutes for that
  datasource/at:
    "DELETE FROM undo_log%": "DELETE FROM %undo_log%"

left-out:
  - {package: client/grpc, tests: [TestGoAndJavaOverGRPC], reason: needs Java}
  - {package: samples/shop/play, tests: [TestGoAndJava*], reason: needs Java}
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

# How this release's tests differ on the present code. script/promise/expected.go explains the keys.
differences:
  - package: saga
    tests: [TestCodeStories/waits, TestOneRunAtATime]
    output: 'a request to undo the saga is stored|expected: "SU"\s+actual  : "UN"'
    corrects: Compensate was refused while a saga ran, so one that an operator had rolled back could still succeed
  - package: client/http
    tests: [TestTheHeaderIsWrittenAsSeataDoes]
    output: Qiao-Call
    corrects: a call had only headers that proxies drop unnoticed; Seata's two are unchanged
  - package: client/naming/file
    tests: [TestMistakes]
    output: 'grouplist=\$\{TC:h:1\}'
    corrects: placeholders that Java fills in were refused
  - package: datasource/at
    tests: [TestRoundTrips*]
    output: 'under AT'
    corrects: migrations went unnoticed; the schema check adds round trips without pipelining, and pipelining saves some
  - package: client
    tests: [TestRegistrationsReachTheWire]
    output: '"qiao-request":"k", "qiao-wait":"0"'
    corrects: requests did not say how long they wait for locks, so deadlocks went undetected
  - package: cmd/qiao
    tests: [TestServerNamesWhatIsWrong/advertised_name_too_long]
    output: 'actual  : -1'
    corrects: the server refused to advertise a host name of 60 characters
  - package: cmd/qiao
    tests: [TestFrameProxyShowsATransaction]
    output: 'BranchCommit id=1073741825'
    corrects: the ids of the coordinator's requests collided with those of a client's
  - package: datasource/at
    tests: [TestChangesThatCannotBeRecorded]
    output: 'faults_test.go:263\n'
    corrects: AT refused rows whose keys contain commas or semicolons
  - package: datasource/at
    tests:
      - TestChangesThatNoImageShowsAreRefused
      - TestPostgresHazardsAreRefused
      - TestOutsideNothingIsParsed
      - TestRefusedStatementsLeaveNothing
      - TestChangesAsQueriesAndNamedArgumentsAreRefused
      - TestPreparedStatements
      - TestSchemas
    output: '(hazard_test.go:3[89]|postgres_test.go:(222|293)|statements_test.go:(101|156|176|304))\n'
    corrects: AT refused statements that it can roll back, such as cascading deletes and changes through views
  - package: datasource/at
    tests: [TestRecordsThatCannotBeUndone/column_is_gone, TestJavaBranchesOnPostgresAreUndone/type_float8*]
    output: 'but got nil'
    corrects: a rollback failed because of a dropped column that it had not changed, or an array that Java wrote
  - package: datasource/at
    tests: [TestPostgresGeneratedKeys, TestPostgresKeysOfEveryType/NUMERIC]
    output: '"f:abc,~|\.123450,12345678901234567890\.12345"'
    corrects: equal unique values, and equal numeric keys of different scale, did not conflict
  - package: datasource/at
    tests: [TestAnExplicitTransactionHoldsOn]
    output: '\+ Wait:'
    corrects: requests did not say how long they wait for locks, so deadlocks went undetected
  - package: datasource/at
    tests: [TestALocalTransactionBelongsToOneGlobalTransaction]
    output: 'statements_test.go:31[57]\n'
    corrects: a local transaction begun without a context was refused instead of joining at its first statement
  - package: datasource/at
    tests: [TestStatementsAreKept]
    output: 'nothing was prepared again'
    corrects: a wrapped connection had ExecContext and QueryContext although its driver lacked them
  - package: datasource/xa
    tests: [TestMismatch]
    output: 'branch_test.go:306\n'
    corrects: a local transaction begun without a context was refused instead of joining at its first statement
  - package: rm/tcc
    tests: [TestAServiceOfSeataGo]
    output: service_test.go:(68|82)\s+Error:\s+An error is expected
    corrects: a scalar TCC argument, and reading a number as a string, were refused
  - package: rm/tcc/remote
    tests: [TestATryThatComesLateIsRefused]
    output: the global transaction was rolled back meanwhile
    corrects: a try kept running after its cancel
  - package: rm/tcc/remote
    tests: [TestRepetitionTimeAndPermission]
    output: '/forbidden\\": not ours'
    corrects: a branch was registered although Allow refused its cancel URL, so it could never be rolled back
  - package: saga
    tests: [TestKilledAtEveryWriteOfCode]
    output: 'codekill_test.go:(199|200)\n'
    corrects: a step that a crash interrupted was not undone if its retry reported that it had done nothing
  - package: saga
    tests: [TestTheLogFails/the_write_was_not_made]
    output: 'expected: 2\s+actual  : 1'
    corrects: a failed write of the saga log called the service a second time
  - package: tm
    tests: [TestOutcomes/Finished]
    output: is rolled back \(status Finished\)
    corrects: the first commit of a transaction that was rolled back and forgotten reported an unknown outcome
  - package: tm
    tests: [TestOnceAskedOnlyTheCoordinatorKnows]
    output: 'run_test.go:155\n'
    corrects: SetRollbackOnly reported an effect after the commit had been requested

reworded:
  client:
    bad coordinator address: bad address
    refused the resources ["db"]: refused the resources "db"
  client/naming/etcd:
    bad coordinator address: bad address
    it goes by itself when its lease ends: its entry ends with its lease
    left out: ignoring an etcd entry
  cmd/qiao:
    objects make no frame: objects could not be encoded
    answered nonsense: gave an invalid answer
    neither TLS nor credentials: demand certificates of clients
    no duration: neither a duration
    does the database exist: no database server answers
  datasource/xa:
    only that can finish it: only that session can finish it
  rm/tcc/remote:
    else than one: exactly one
  saga:
    the code comes to: the code has
    does not come to it: does not reach it
    ask Context.Version before what is new: call Context.Version before the new code
    "sorry; it could not be undone:": "sorry; b could not be undone: it refuses;"
    Compensate goes on with that: call Compensate to continue
    no signal has come: no signal has arrived
    lead in a circle: form a cycle
    "other\na2: it refuses\nother;": other;
  saga/statelang:
    "IntervalSeconds: want a number from 0 to 1e9": 'IntervalSeconds: "1" is a string; want a number from 0 to 1e9, without quotes'
    stands here twice: appears here twice
    a saga that was interrupted does not know of it, and will: after an interruption the saga runs it again and does

left-out:
  - package: client
    tests: [TestANodeOffTheListIsNotConnectedAgain]
    reason: races with a correction (a client reconnects to unlisted nodes while no listed one answers)
  - {package: client/grpc, tests: [TestGoAndJavaOverGRPC], reason: needs Java}
  - {package: samples/shop/play, tests: [TestGoAndJava*], reason: needs Java}

black-box:
  - cmd/qiao/main_test.go
  - cmd/qiao/frame_test.go
  - cmd/qiao/saga_test.go
  - cmd/qiao/undo_table_test.go
  - cmd/qiao/server_test.go
  - cmd/qiao/server_db_test.go
  - cmd/qiao/server_redis_test.go
  - protocol/xid/xid_test.go

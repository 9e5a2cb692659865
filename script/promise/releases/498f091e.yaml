# How this release's tests differ on the present code. script/promise/expected.go explains the keys.
differences:
  - package: saga
    tests: [TestCodeStories/waits, TestOneRunAtATime]
    output: 'a request to undo the saga is stored|expected: "SU"\s+actual  : "UN"'
    corrects: Compensate was refused while a saga ran, so one that an operator had rolled back could still succeed
  - package: cmd/qiao
    tests: [TestUndoTableRefusesWhatItCannotUse]
    output: 'add --driver pgx'
    corrects: a URL of PostgreSQL was refused without --driver
  - package: client/http
    tests: [TestTheHeaderIsWrittenAsSeataDoes]
    output: Qiao-Call
    corrects: a call had only headers that proxies drop unnoticed; Seata's two are unchanged
  - package: datasource/at
    tests: [TestAnUpsertWhoseCountProvesNothingIsRefused, TestRowsThatMoveAreNoticed/*/insert_ignore, TestRowsThatMoveAreNoticed/*/replace, TestRowsThatMoveAreNoticed/*/upsert*]
    output: 'but got nil'
    corrects: under READ COMMITTED, upserts that plain SQL accepts were refused, or failed on a row that had just been inserted
  - package: client/naming/file
    tests: [TestMistakes]
    output: 'grouplist=\$\{TC:h:1\}'
    corrects: placeholders that Java fills in were refused
  - package: datasource/at
    tests: [TestRoundTrips*]
    output: 'under AT'
    corrects: migrations went unnoticed; the schema check adds round trips without pipelining, and pipelining saves some
  - package: datasource/at
    tests: [TestChangesThatNoImageShowsAreRefused/SQLite, TestPostgresHazardsAreRefused, TestMigrationsThroughTheDataSource]
    output: 'but got nil'
    corrects: statements were refused because of triggers that they do not fire, or that allow their undo
  - package: datasource/at
    tests: [TestRecordsThatCannotBeUndone/column_has_another_name, TestARollbackLearnsTheTypeOfAColumn]
    output: 'but got nil'
    corrects: a rollback failed because of a renamed column that it had not changed, or a type that it had cached
  - package: datasource/at
    tests: [TestScopesOfLocalTransactions, TestALocalTransactionBelongsToOneGlobalTransaction]
    output: '(globallock_test.go:(164|170)|statements_test.go:30[68])\n'
    corrects: a local transaction begun without a context was refused instead of joining at its first statement
  - package: datasource/at
    tests: [TestChangesThatCannotBeRecorded, TestTemporalPrimaryKeysAreRefused]
    output: '(faults_test.go:412|postgres_versions_test.go:126)\n'
    corrects: AT refused rows whose keys contain commas or semicolons
  - package: datasource/at
    tests: [TestRefusedStatementsLeaveNothing, TestWrappedStatementsThatAreRefused, TestAStatementThatAlsoChangesATableWithAKeyNeedsGlobalLocks]
    output: '(statements_test.go:153|wrapped_test.go:110|globallock_test.go:152)\n'
    corrects: AT refused inserts into tables without a primary key
  - package: datasource/xa
    tests: [TestOnOneDatabase/*/Mismatch]
    output: 'branch_test.go:347\n'
    corrects: a local transaction begun without a context was refused instead of joining at its first statement
  - package: saga
    tests: [TestAStoredDefinitionThatIsNotUTF8]
    output: 'engine_test.go:102\n'
    corrects: Define refused a state machine because of the encoding of a comment
  - package: tm
    tests: [TestOnceAskedOnlyTheCoordinatorKnows]
    output: 'run_test.go:219\n'
    corrects: SetRollbackOnly reported an effect after the commit had been requested

reworded:
  protocol:
    maxOutline: maxOutlineBytes # a private name
  saga:
    'strings.Repeat("k", 49)': 'strings.Repeat("k", 256)' # a saga in code now takes a business key of up to 255 characters
  cmd/qiao:
    "retry-max: 1 hour": "retry-max: an hour" # the first was refused; the test would wait minutes for that
  saga/statelang:
    "IntervalSeconds: want a number from 0 to 1e9": 'IntervalSeconds: "1" is a string; want a number from 0 to 1e9, without quotes'

left-out:
  - package: datasource/at
    tests: [TestSchemas]
    reason: hangs unless a statement fails (after a hidden change of search_path, it now finds its table at once)
  - {package: client/grpc, tests: [TestGoAndJavaOverGRPC], reason: needs Java}
  - {package: samples/shop/play, tests: [TestGoAndJava*], reason: needs Java}
  - {package: client/rocketmq, tests: [TestBesideJavaSeata], reason: needs Java}
  - package: client/rocketmq
    tests: [TestMessagesOnARealBroker]
    reason: waits for a wrong result (the broker is told to drop a committed transaction's message)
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
  - protocol/*_test.go
  - protocol/xid/xid_test.go

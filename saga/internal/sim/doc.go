// Package sim simulates an application with sagas for months of virtual time. It consists of tests only.
//
//	go test ./saga/internal/sim                               # a sample; make sim runs 10,000 seeds
//	go test ./saga/internal/sim -run TestSeeds -seed 17 -v    # one world, with its transcript
//
// # The world
//
// Three replicas run both engines on one log, which is [github.com/qiao-tx/qiao/saga/sagalog.SQL] on SQLite in memory,
// with the real coordinator and its history. A seed draws the sagas, their time-outs of up to ten years, and the faults:
// kills, freezes, deploys of builds that lack some code, outages of the log and the coordinator, lost answers, and
// failing steps and compensations. Users send signals, roll back, and call Compensate and Forward through any replica.
//
// A world runs in a bubble of [testing/synctest]. Each access to the log, the coordinator or a service waits for its
// turn from a seeded scheduler, so a seed repeats. Episodes of live time alternate with leaps of hours or months, in
// which timers run but polls are held. A new loop in an engine must therefore use Driver.Every or wait for the log.
//
// # Invariants
//
// The checks read the log through triggers, and keep their own books of the services.
//
//   - Once the faults stop, every saga ends, unless it was to be undone after a step that cannot be.
//   - The log, the coordinator, its history and the services agree on how it has ended.
//   - No step begins after a rollback was accepted, and any replica accepts one.
//   - No saga gives up before its deadline without a cause, no timer fires early, and no signal is lost.
//   - A call is in the log before it is made, and only a saga's owner logs its steps.
//   - A call of the engine returns when its context ends.
//   - The coordinator does not count a saga that only waits as failing.
//   - The rows of a step and the repetitions of a log line are bounded. An ended saga leaves no goroutine, entry in
//     memory or notice behind.
//
// # Limits
//
// A transaction of the log takes one turn, so no replica freezes inside one; saga/frozen_test.go tests that on real
// databases. A stand-in sends the messages of package client. All replicas are of this release, and share one clock.
// The runtime's choices in a select and its order of maps have no seed, so one world in several hundred can take more
// than one course. If a failure does not repeat, add -count 20.
package sim

// Package sim simulates an application with sagas for months of virtual time. It consists of tests only.
//
//	go test ./saga/internal/sim                               # a sample; make sim runs 10,000 seeds
//	go test ./saga/internal/sim -run TestSeeds -seed 18 -v    # one world, with its transcript
//	go test ./saga/internal/sim -run TestSeeds -seeds 1000 -crowded -keep-going # only the crowded worlds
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
// # Crowded worlds
//
// An ordinary world has at most nine sagas and a fast log, so writes rarely queue up and replicas rarely race for a
// saga. Every seed that ends in 7 is therefore a crowded world instead. It starts 30 to 49 sagas at once on one replica,
// some of them twice with the same business key. These sagas wait for a signal, and the replica then leaves. From then
// until the faults stop, the log is slow: each statement, also inside a transaction, costs a round trip of 60 to 120 ms.
// Four scenarios take turns:
//
//   - Seeds 7, 47, …: the log is slow during the burst too, so refused starts share large groups with other writes.
//   - Seeds 17, 57, …: the replica closes, and the survivors race for its released sagas. One survivor's connection for
//     writes stalls, and the first to obtain a saga is killed, frozen or cut off. So the loser may take over from the
//     winner while its own restarts are still queued.
//   - Seeds 27, 67, …: the replica closes, and no other fault is added.
//   - Seeds 37, 77, …: the replica is killed, the survivors race for the takeover, and the winner fails too.
//
// # Invariants
//
// The checks read the log through triggers, and keep their own books of the services.
//
//   - Once the faults stop, every saga ends, unless it was to be undone after a step that cannot be.
//   - The log, the coordinator, its history and the services agree on how it has ended.
//   - No step begins after a rollback was accepted, and any replica accepts one.
//   - No saga gives up before its deadline without a cause, no timer fires early, and no signal is lost.
//   - In the third of the worlds that has preset 2, every acknowledged signal is delivered or handled as unread, and a
//     failed step whose error the function has ignored is undone.
//   - A call is in the log before it is made, and only a saga's owner logs its steps.
//   - After every commit, each running root saga has a row in qiao_saga_owner ("no owner").
//   - Once the faults stop, that row soon names a live replica that runs the saga ("abandoned saga"). The crowded worlds
//     and a quarter of the others wait for this; the rest leap ahead in the middle of a takeover.
//   - A replica that is alive, is not frozen and reaches the log keeps its lease, even on a slow log ("lapsed lease").
//     After a fault, it has a lease again within a minute.
//   - A call of the engine returns when its context ends.
//   - The coordinator does not count a saga that only waits as failing.
//   - The rows of a step and the repetitions of a log line are bounded. An ended saga leaves no goroutine, entry in
//     memory or notice behind.
//
// # Limits
//
// A transaction of the log takes one turn, so no replica freezes inside one; saga/frozen_test.go tests that on real
// databases. On a slow log, a transaction takes effect at once and its answer is delayed by all of its round trips. It
// holds no locks meanwhile, so a heartbeat on its own connection never waits for the node's row.
//
// A stand-in sends the messages of package client. All replicas are of this release, and share one clock.
//
// The runtime's choices in a select and its order of maps have no seed, so one world in several hundred can take more
// than one course. Crowded worlds do so more often. If a failure does not repeat, add -count 20.
package sim

// Package sim simulates an application with sagas for months of virtual time. It consists of tests only. Each seed
// produces one simulation, which is called a world.
//
//	go test ./saga/internal/sim                               # a sample; make sim runs 10,000 seeds
//	go test ./saga/internal/sim -run TestSeeds -seed 18 -v    # one world, with its transcript
//	go test ./saga/internal/sim -run TestSeeds -seeds 1000 -crowded -keep-going # only the crowded worlds
//
// # The world
//
// Three replicas of the application run both saga engines on one log, which is
// [github.com/qiao-tx/qiao/saga/sagalog.SQL] on an in-memory SQLite database. They use the real coordinator and its
// history. The seed determines the sagas, their timeouts of up to ten years, and the faults: kills, freezes, deploys of
// builds that lack some code, outages of the log and the coordinator, lost responses, and failing steps and
// compensations. Simulated users send signals, roll back, and call Compensate and Forward through any replica.
//
// A world runs in a bubble of [testing/synctest]. Each access to the log, the coordinator or a service waits for its
// turn from a seeded scheduler, so a seed is reproducible. Periods in which everything runs alternate with leaps of
// hours or months, in which timers fire but polling loops are suspended. A new loop in an engine must therefore use
// Driver.Every or wait for the log.
//
// # Crowded worlds
//
// An ordinary world has at most nine sagas and a fast log, so writes rarely queue up and replicas rarely race for a
// saga. Every seed that ends in 7 is therefore a crowded world instead. It starts 30 to 49 sagas at once on one
// replica, some of them twice with the same business key. These sagas wait for a signal, and the replica then leaves.
// From then until the faults stop, the log is slow: each statement, also inside a transaction, costs a round trip of 60
// to 120 ms. Four scenarios take turns:
//
//   - Seeds 7, 47, …: the log is slow during the burst too, so refused starts share large groups with other writes.
//   - Seeds 17, 57, …: the replica closes, and the survivors race for its released sagas. One survivor's connection for
//     writes stalls, and the first survivor to obtain a saga is killed, frozen or cut off. So the loser may take over
//     from the winner while the loser's own restarts are still queued.
//   - Seeds 27, 67, …: the replica closes, and no other fault is added.
//   - Seeds 37, 77, …: the replica is killed, the survivors race for the takeover, and the winner fails too.
//
// # Invariants
//
// The checks observe the log through database triggers, and keep their own record of the work that the services have
// done.
//
//   - Once the faults stop, every saga ends, unless it had to be undone after a step that has no compensation.
//   - The log, the coordinator, its history and the services agree on how each saga has ended.
//   - No step begins after a rollback was accepted, and any replica accepts a rollback.
//   - No saga gives up before its deadline without a cause, no timer fires early, and no signal is lost.
//   - A failed step whose error the function has ignored is undone.
//   - Two thirds of the worlds have a handler for unread signals. There, every acknowledged signal is delivered or
//     handled as unread. If its saga is undone, a delivered signal is either covered by a later step's undo or handed
//     back, but not both.
//   - A call is in the log before it is made, and only a saga's owner logs its steps.
//   - After every commit, each running top-level saga has a row in qiao_saga_owner ("no owner").
//   - Once the faults stop, that row soon names a live replica that runs the saga ("abandoned saga"). The crowded
//     worlds and a quarter of the other worlds wait for this. The rest leap ahead in the middle of a takeover.
//   - A replica that is alive, is not frozen and reaches the log keeps its lease, even on a slow log ("lapsed lease").
//     After a fault, it has a lease again within a minute.
//   - A call of the engine returns when its context ends.
//   - The coordinator does not count a saga that only waits as failing.
//   - The number of rows for a step and the repetitions of a log message are bounded. An ended saga leaves no
//     goroutine, entry in memory or notice behind.
//
// # Limits
//
// A transaction of the log takes one turn of the scheduler, so no replica freezes inside a transaction.
// saga/frozen_test.go tests that case on real databases. On a slow log, a transaction takes effect at once, and its
// response is delayed by the sum of its round trips. It holds no locks meanwhile, so a heartbeat on a separate
// connection never waits for the node's row.
//
// Package client is not used: a stand-in sends its messages. All replicas run the current release, and share one clock.
//
// The Go runtime's choice in a select and its map iteration order cannot be seeded, so one world in several hundred is
// not deterministic. That is more common among crowded worlds. If a failure does not repeat, add -count 20.
package sim

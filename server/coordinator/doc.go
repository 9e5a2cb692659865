// Package coordinator turns client requests into durable decisions about global transactions. For each request it loads
// the transaction, runs the state machine of server/txn, and writes the resulting Batch (an atomic change) to the
// store. Only then does it send the replies and phase-two requests.
//
// The main parts are:
//   - [Coordinator.Handle] in handle.go, which receives all requests. Start reading there.
//   - Lanes (lane.go, run.go). A lane is the event queue of one transaction. The events that wait in it share one
//     Batch.
//   - Rounds (round.go, phasetwoqueue.go). A round is a set of phase-two requests that are sent together, through a
//     bounded queue for each resource manager. Identifiers call a phase-two request an "order".
//   - The due-loop (due.go), the only scheduler, which handles timeouts and retries.
//   - Waiting for row locks (lockrequest.go, lockwaits.go), which drives server/lockqueue.
//
// The package owns the clock and generates the ids. It has no network code, so the simulator server/sim can drive it in
// the same way as server/gateway.
package coordinator

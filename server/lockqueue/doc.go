// Package lockqueue orders the requests that compete for global row locks. It decides which request is tried next,
// which requests wait, and which are refused.
//
// The package is a pure state machine. [Queue.Step] takes an [Event] and returns [Effect] values, which
// server/coordinator carries out. Only the store knows whether a row is locked, so the queue provides fairness and
// deadlock detection, but not mutual exclusion.
//
// These terms are used throughout:
//   - A line is the list of requests that wait for one row.
//   - A try is one attempt of a request against the locks in the store.
//   - A reservation asks for rows before the client's SQL statement touches them.
//   - A grant is an in-memory lease on rows that a try found free. Other transactions treat it as a lock.
//   - A poller is a client that repeats a refused request instead of waiting here, as Seata's clients do.
//   - To barge is to take a row ahead of its line and its grants.
//   - The fast path is the coordinator's separate record of requests for uncontended rows, which bypass the queue.
//
// Start reading at event.go and step.go. DESIGN.md explains the rules, and testdata/transcripts has examples.
package lockqueue

// Package coordinator turns requests into durable decisions: it loads a transaction, steps the state machine of
// server/txn, stores the Batch, and only then sends the effects.
//
// A lane is one transaction's event queue, whose waiting events share a Batch. Phase-two requests go out in rounds,
// through a bounded queue for each resource manager. One scheduler, the due-loop, handles time-outs and retries. The
// package also drives server/lockqueue, and owns the clock and the ids. It has no network code, so server/sim can drive
// it as server/gateway does.
package coordinator

package dialect

import "context"

// ReplicaDetector is implemented by a Dialect whose servers can be read-only replicas.
type ReplicaDetector interface {
	// IsReplica reports whether a session is connected to a read-only server. A read-only transaction or user on the primary
	// does not count. It uses SHOW, which needs no privilege and does not start the snapshot of an open transaction.
	IsReplica(context.Context, Session) (bool, error)
	// ReplicaRejectsLocks reports whether every query with a locking clause fails on a replica.
	ReplicaRejectsLocks() bool
}

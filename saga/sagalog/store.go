package sagalog

import (
	"context"
	"errors"
	"time"

	"github.com/qiao-tx/qiao/saga/machine"
)

// Errors of a Store. Match them with errors.Is.
var (
	// ErrNotFound means that the instance or definition does not exist.
	ErrNotFound = errors.New("not in the log")
	// ErrExists means that the log already has an instance with the same id or business key.
	ErrExists = errors.New("already in the log")
	// ErrValue means that the log cannot store a value, such as a text that is longer than its column. Retrying does
	// not help.
	ErrValue = errors.New("the log cannot take this value")
	// ErrUnreadable means that a value in the log is corrupt, and must be repaired by hand.
	ErrUnreadable = errors.New("the log has a value that cannot be read")
	// ErrTaken means that another engine has taken over the instance since the caller read it.
	ErrTaken = errors.New("another engine has taken the instance over")
	// ErrUnanswered means that the outcome of a write is unknown, because the connection broke or the context ended
	// during the commit.
	ErrUnanswered = errors.New("whether it was written is unknown")
	// ErrNotWritten means that the context ended before the write began.
	ErrNotWritten = errors.New("nothing was written")
	// ErrUndoRequested means that the log holds a request to undo the saga, so the saga may not start another step.
	ErrUndoRequested = errors.New("a request to undo the saga is stored")
	// ErrNodeLocked means that the sagas of a node with an expired lease cannot be taken over, because that node has an
	// open database transaction.
	ErrNodeLocked = errors.New("a silent node has an open transaction; end its process or its database session")
	// ErrOrphanScan means that Adopt has done its work, except for the optional search for sagas without an owner.
	ErrOrphanScan = errors.New("the scan of the instances has failed")
	// ErrClosed means that the store is closed.
	ErrClosed = errors.New("the saga log is closed")
	// ErrFenced means that another process has taken over this process's sagas, so this process's writes are refused.
	// An engine that was wrongly considered dead rejoins by itself. An engine whose node name was taken by another
	// process must be restarted.
	ErrFenced = errors.New("another process runs under this node's name, or has taken over from it")
)

// Definition is the stored definition of a state machine or of a saga in code. It corresponds to a row of
// seata_state_machine_def.
type Definition struct {
	ID, Name, Tenant, App, Comment, Version string
	RecoverStrategy                         string
	Content                                 string
	// Type is StateLanguage (the default) or Code. It is stored in the column "type".
	Type    string
	Created time.Time
}

// The values of Definition.Type: a state machine in Seata's JSON language, and a saga written in Go code.
const (
	StateLanguage = "STATE_LANG"
	Code          = "GO"
)

// Store persists the log of a saga engine: the definitions, the instances (one for
// each started saga), and a row for each execution of a step. Several processes,
// called nodes, may share one log. [SQL] and [Memory] implement Store. The other
// interfaces of this package are optional features of a Store. All methods may be
// called concurrently.
type Store interface {
	// Write stores a Batch atomically and durably.
	//
	// If it returns ErrExists, ErrValue, ErrTaken, ErrFenced, ErrUndoRequested or ErrNotWritten, nothing was written.
	// After any other error the Batch may have been written; use Load to check. After ErrUnanswered, the engine makes
	// that check even for the first Batch of an instance.
	Write(ctx context.Context, b *machine.Batch) error
	// Load reads an instance and its rows.
	Load(ctx context.Context, id string) (*machine.Log, error)
	// ByBusinessKey is like Load, but finds the instance by the business key that it was started with.
	ByBusinessKey(ctx context.Context, tenant, key string) (*machine.Log, error)
	// Children returns the ids of the nested instances that one execution of a step has started, newest first. parentID
	// has the form "instance:row".
	Children(ctx context.Context, parentID string) ([]string, error)
	// Signals returns the rows of the undelivered signals for the given instances,
	// oldest first. A signal is a message that the application has sent to a saga.
	// See package saga/history for the format of the rows.
	Signals(ctx context.Context, ids []string) ([]*machine.Row, error)
	// Interrupted returns the instances that this node was running when it stopped. It omits nested instances.
	Interrupted(ctx context.Context) ([]*machine.Log, error)
	// Adopt takes over the instances that dead nodes were running, and returns them. It may first wait for a late
	// heartbeat. It may return some instances together with an error, for example ErrNodeLocked if one of several nodes
	// could not be taken over.
	Adopt(ctx context.Context) ([]*machine.Log, error)
	// Define stores a definition and returns it. If the newest definition with the same name and tenant has the same
	// version and content, Define stores nothing, and returns that definition instead.
	Define(ctx context.Context, d Definition) (Definition, error)
	// Newest returns the newest definition with the given name. ByID returns the definition with the given id.
	Newest(ctx context.Context, tenant, name string) (Definition, error)
	ByID(ctx context.Context, id string) (Definition, error)
	// Close stops the Store. Queued writes are dropped.
	Close() error
}

// Checker is a Store that can check values against its limits without writing them.
type Checker interface {
	// Check returns an error that wraps ErrValue if Write would refuse a value of the
	// Batch.
	Check(b *machine.Batch) error
}

// Local is a Store that stores times without a time zone. Location returns the zone in which it writes and reads them.
type Local interface {
	Location() *time.Location
}

// Returning is a Store whose node can rejoin after another node has considered it dead and taken over its sagas.
type Returning interface {
	// Return rejoins, so that writes stop failing with ErrFenced. It fails if a newer process has taken this node's
	// name. Write refuses a context that ended before Return was called, so a stopped run cannot write after the node
	// has rejoined.
	Return(ctx context.Context) error
}

// Selective is a Store that can leave a saga to other nodes if its own engine cannot run that saga. This is needed
// because several applications, or several versions of one application, may share the tables.
type Selective interface {
	// AdoptOnly restricts Adopt to the instances for whose definition id able returns true.
	AdoptOnly(able func(ctx context.Context, definition string) bool)
}

// Releaser is a Store whose node can release individual instances, that is, give them up for other nodes to run. Other
// nodes get a released instance from Adopt, without waiting for a lease to expire. Until another node has adopted it,
// Interrupted still returns the instance to the node that released it.
type Releaser interface {
	// Release gives up instances of this node. The map holds each instance's id and its expected Instance.Updated. An
	// instance whose time has changed is not released.
	Release(ctx context.Context, instances map[string]time.Time) error
	// Released reports whether another node has released an instance.
	Released(ctx context.Context, id string) (bool, error)
	// AdoptExcept makes Adopt skip the released instances for which refused is true.
	AdoptExcept(refused func(id string) bool)
}

// Owner is a Store that records which node runs each saga.
type Owner interface {
	// Owns reports whether this node is the owner of a running saga.
	Owns(ctx context.Context, id string) (bool, error)
	// OnOrphan registers a callback. Adopt calls f for each saga that had no owner at all, before it returns that saga.
	OnOrphan(f func(i *machine.Instance))
}

// Pruner is a Store that can delete the nested instances that retries have left behind.
type Pruner interface {
	// Prune deletes each of the given instances if it is nested, has ended and is undone.
	Prune(ctx context.Context, ids []string) error
}

// SignalReader is a Store that can handle signals without loading a saga's whole log. The cost of a signal then does
// not grow with the length of the log.
type SignalReader interface {
	// ReadsSignalsFor reports whether an engine that uses store may call Instance and SignalsNamed instead of the
	// store's Load and Signals.
	//
	// SQL and Memory return true only if store is the receiver itself. A wrapper that embeds one of them inherits these
	// methods, and its own Load and Signals would otherwise be bypassed. A wrapper opts in by returning true.
	ReadsSignalsFor(store Store) bool
	// Instance reads an instance without its rows. It fills at least the fields ID, MachineID, Status, Compensation and
	// Live.
	Instance(ctx context.Context, id string) (*machine.Instance, error)
	// SignalsNamed is like Signals, but returns only the signals with the given names. Signals with the same instance
	// and name are ordered oldest first.
	SignalsNamed(ctx context.Context, ids, names []string) ([]*machine.Row, error)
}

// NoticeBoard is a Store that keeps notices, through which engines leave work for each other, such as a request to undo
// a saga. Its Write method applies the fields Post, Remove and Unless of a Batch.
type NoticeBoard interface {
	// Notices lists all notices of the given kinds.
	Notices(ctx context.Context, kinds ...machine.NoticeKind) ([]machine.Notice, error)
	// RemoveNotices deletes the given notices. It ignores a notice that does not exist.
	RemoveNotices(ctx context.Context, notices []machine.Notice) error
	// RequestUndo posts a notice that asks to undo a running instance, and reports whether it was posted. It posts
	// nothing if the engine that runs the instance does not read notices. It returns ErrTaken if the instance was
	// restarted since the caller read it.
	RequestUndo(ctx context.Context, i *machine.Instance, request machine.Notice) (bool, error)
	// Instances reads the given instances, without their parameters and rows. It skips the ids that do not exist.
	Instances(ctx context.Context, ids []string) ([]*machine.Instance, error)
	// Backlog counts the work that is waiting for an engine.
	Backlog(ctx context.Context) (Backlog, error)
}

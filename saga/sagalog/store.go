package sagalog

import (
	"context"
	"errors"
	"time"

	"github.com/qiao-tx/qiao/saga/machine"
)

// Errors of a Store. Match them with errors.Is.
var (
	// ErrNotFound: there is no such instance or definition.
	ErrNotFound = errors.New("not in the log")
	// ErrExists: an instance with that id, or that business key, is in the log.
	ErrExists = errors.New("already in the log")
	// ErrValue: the log cannot take a value, such as a text that is longer than its
	// column. Trying again does not help.
	ErrValue = errors.New("the log cannot take this value")
	// ErrUnreadable: a value in the log is corrupt, and must be repaired by hand.
	ErrUnreadable = errors.New("the log has a value that cannot be read")
	// ErrTaken: another engine has taken the instance over since it was read.
	ErrTaken = errors.New("another engine has taken the instance over")
	// ErrUnanswered: the connection broke or the context ended during the commit, so its outcome is unknown.
	ErrUnanswered = errors.New("whether it was written is unknown")
	// ErrNotWritten: the context ended before the write began.
	ErrNotWritten = errors.New("nothing was written")
	// ErrUndoRequested: the log has a request to undo the saga, which therefore starts no further step.
	ErrUndoRequested = errors.New("a request to undo the saga is stored")
	// ErrNodeLocked: a silent node has an open transaction, which prevents the takeover of its sagas.
	ErrNodeLocked = errors.New("a silent node has an open transaction; end its process or its database session")
	// ErrClosed: the store is closed.
	ErrClosed = errors.New("the saga log is closed")
	// ErrFenced: another process has taken over this one's sagas, and its writes are refused. An engine that was
	// considered dead rejoins by itself; one whose node name was taken must be restarted.
	ErrFenced = errors.New("another process runs under this node's name, or has taken over from it")
)

// Definition is a row of seata_state_machine_def.
type Definition struct {
	ID, Name, Tenant, App, Comment, Version string
	RecoverStrategy                         string
	Content                                 string
	// Type is the column type: StateLanguage, the default, or Code.
	Type    string
	Created time.Time
}

// The types of definitions.
const (
	StateLanguage = "STATE_LANG"
	Code          = "GO"
)

// Store is where an engine keeps its log. All methods may be called concurrently.
type Store interface {
	// Write makes a Batch durable, all of it or nothing. With ErrExists, ErrValue, ErrTaken, ErrFenced, ErrUndoRequested
	// and ErrNotWritten nothing was written. After any other error it may have been; check with Load. With ErrUnanswered
	// the engine looks there even if the Batch was an instance's first.
	Write(ctx context.Context, b *machine.Batch) error
	// Load reads an instance.
	Load(ctx context.Context, id string) (*machine.Log, error)
	// ByBusinessKey reads an instance by the key that it was started with.
	ByBusinessKey(ctx context.Context, tenant, key string) (*machine.Log, error)
	// Children returns the ids of the instances that a state's run started, the
	// newest first.
	Children(ctx context.Context, parentID string) ([]string, error)
	// Signals returns the rows of signals for these instances that were not
	// delivered, the oldest first (saga/history).
	Signals(ctx context.Context, ids []string) ([]*machine.Row, error)
	// Interrupted returns the instances that this node was running when it
	// stopped, without those inside others.
	Interrupted(ctx context.Context) ([]*machine.Log, error)
	// Adopt takes over what nodes that have died were running, and returns it. It may wait for a node's heartbeat.
	// It may return some instances together with an error, such as ErrNodeLocked for one of several nodes.
	Adopt(ctx context.Context) ([]*machine.Log, error)
	// Define stores a definition, unless the newest of its name and tenant has
	// the same version and content. It returns the one that is in force.
	Define(ctx context.Context, d Definition) (Definition, error)
	// Newest returns the newest definition of a name; ByID a certain one.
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

// Local is a Store that keeps times without their zone.
type Local interface {
	Location() *time.Location
}

// Returning is a Store that can rejoin after another node has considered it dead.
type Returning interface {
	// Return ends ErrFenced, unless a newer process has this node's name. Write refuses contexts that ended before.
	Return(ctx context.Context) error
}

// Selective is a Store that leaves to others what an engine cannot run: several applications may share the tables, or
// versions of one.
type Selective interface {
	// AdoptOnly makes Adopt leave instances alone unless able is true for the id of their definition.
	AdoptOnly(able func(ctx context.Context, definition string) bool)
}

// Releaser is a Store whose node can give up single instances. Adopt gives them to other nodes without waiting for a
// lease. Until then, Interrupted returns them to this one.
type Releaser interface {
	// Release gives up instances of this node, by id, if they still have the given Instance.Updated.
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
	// OnOrphan makes Adopt call f for each saga that had no owner at all, before it returns that saga.
	OnOrphan(f func(i *machine.Instance))
}

// Pruner is a Store that can delete the nested instances which retries have left behind.
type Pruner interface {
	// Prune deletes those of the instances that are nested, have ended and are undone.
	Prune(ctx context.Context, ids []string) error
}

// SignalReader is a Store in which the cost of a signal does not grow with the log of its saga.
type SignalReader interface {
	// ReadsSignalsFor reports whether the other two methods may replace Load and Signals of an engine's store.
	// SQL and Memory say so only of themselves: a wrapper that embeds one inherits the methods, and would be
	// bypassed. It opts in by returning true.
	ReadsSignalsFor(store Store) bool
	// Instance reads at least the ID, MachineID, Status, Compensation and Live of an instance.
	Instance(ctx context.Context, id string) (*machine.Instance, error)
	// SignalsNamed is Signals for some names. The signals of one instance and name come oldest first.
	SignalsNamed(ctx context.Context, ids, names []string) ([]*machine.Row, error)
}

// NoticeBoard is a Store through which engines leave work for each other. Its Write honours the notices of a Batch.
type NoticeBoard interface {
	// Notices lists the notices of some kinds.
	Notices(ctx context.Context, kinds ...machine.NoticeKind) ([]machine.Notice, error)
	// RemoveNotices deletes those of the notices that are there.
	RemoveNotices(ctx context.Context, notices []machine.Notice) error
	// RequestUndo posts a notice for a running instance, and reports whether it did. It does not if the engine that
	// runs the instance reads no notices. The error is ErrTaken if the instance was restarted since it was read.
	RequestUndo(ctx context.Context, i *machine.Instance, request machine.Notice) (bool, error)
	// AllPostNotices reports whether every node that was alive since a time posts notices. Earlier releases do not.
	AllPostNotices(ctx context.Context, since time.Time) (bool, error)
	// Instances reads those of the instances that exist, without their parameters and rows.
	Instances(ctx context.Context, ids []string) ([]*machine.Instance, error)
	// Backlog counts the work that waits for an engine.
	Backlog(ctx context.Context) (Backlog, error)
}

//go:build linux

package contract

import (
	"errors"
	"time"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/tm"
)

// command is one step of a request handler. A service that receives a request connects to the test's director, and
// carries out the commands that it gets there, one line of JSON each. So a scenario is written once, and runs in Go and
// in Java.
type command struct {
	Op   operation `json:"op"`
	SQL  string    `json:"sql,omitempty"`
	Args []any     `json:"args,omitempty"`
	// URL is the service to call, and ID names the handler that it runs.
	URL string `json:"url,omitempty"`
	ID  string `json:"id,omitempty"`
	// Name, TimeoutMillis and Retries are the options of a global transaction. Java uses only the timeout.
	Name          string `json:"name,omitempty"`
	TimeoutMillis int64  `json:"timeoutMillis,omitempty"`
	Retries       int    `json:"retries,omitempty"`
	Repeatable    bool   `json:"repeatable,omitempty"`  // only in Go
	RequiresNew   bool   `json:"requiresNew,omitempty"` // only in Go
	// Key and Fingerprint belong to opOnce.
	Key         string `json:"key,omitempty"`
	Fingerprint string `json:"fingerprint,omitempty"`
	// XID and BranchType belong to opForge.
	XID        string `json:"xid,omitempty"`
	BranchType string `json:"branchType,omitempty"`
}

type operation string

const (
	opExec      operation = "exec"
	opQuery     operation = "query"
	opCall      operation = "call"
	opStartCall operation = "start-call" // calls on another goroutine or thread, and does not wait
	opStartTask operation = "start-task" // runs the handler ID under tm.Go; only in Go
	opTry       operation = "try"        // calls a TCC action, whose Args name its three handlers; only in Go

	// These operations begin a block, in which the following commands run.
	opGlobal       operation = "global"
	opOnce         operation = "once" // a global transaction under qiao.Once; only in Go
	opLocal        operation = "local"
	opReadOnly     operation = "read-only"
	opLoseContext  operation = "lose-context"  // context.Background in Go, and another thread in Java
	opIgnoreCancel operation = "ignore-cancel" // the block continues after its caller has left, as every handler does over dubbo
	opAllowDirty   operation = "allow-dirty"   // only in Go
	opAllowLocal   operation = "allow-local"   // only in Go
	opSuspend      operation = "suspend"       // only in Go
	opForge        operation = "forge"         // Go only: calls carry the command's XID and BranchType, as a stranger's requests may
	opXA           operation = "xa"            // uses the XA database; only in Go
	opSagaStep     operation = "saga-step"     // ID may name the handler of its compensation; only in Go

	// These operations end the innermost block, or else the handler.
	opReturn  operation = "return"
	opDecline operation = "decline" // fails with errDeclined
	opRethrow operation = "rethrow" // fails with the error of the last failed command
)

// A global transaction has one of these timeouts, because Java needs an annotated method for each.
const (
	shortTimeout = time.Second
	orderTimeout = 10 * time.Second
	longTimeout  = 30 * time.Minute // outlasts every event
)

const (
	// overLimit is the id of a request that the service's rate limit rejects.
	overLimit = "over-limit"
	// readyLine is printed by a service that has started.
	readyLine = "the service is ready"
)

// response announces the start of a handler or block, or holds the result of a command.
type response struct {
	// Entered is set in an announcement, to the handler's id.
	Entered string `json:"entered"`
	XID     string `json:"xid"`
	// Value is the number of rows that a statement has changed, or the sum of a query's first column.
	Value int64  `json:"value"`
	Error string `json:"error"`
	// Kinds lists the keys of errorKinds that the error matches.
	Kinds []string `json:"kinds"`
}

// errDeclined is the application's own reason for a rollback.
var errDeclined = errors.New("declined")

var errorKinds = map[string]error{
	"declined": errDeclined, "conflict": tm.ErrLockConflict, "mismatch": tm.ErrMismatch,
	"unknown": tm.ErrOutcomeUnknown, "heuristic": tm.ErrHeuristic, "cannot-validate": tm.ErrCannotValidate,
	"key-reused": qiao.ErrKeyReused, "in-transaction": saga.ErrInTransaction, "no-receipt": carry.ErrNoReceipt,
}

// remoteError is an error that occurred in a service. It matches the errorKinds that the original matches.
type remoteError struct {
	text  string
	kinds []error
}

func (e *remoteError) Error() string   { return e.text }
func (e *remoteError) Unwrap() []error { return e.kinds }

func failedResponse(err error) response {
	r := response{Error: err.Error()}
	for name, kind := range errorKinds {
		if errors.Is(err, kind) {
			r.Kinds = append(r.Kinds, name)
		}
	}
	return r
}

func (r response) err() error {
	if r.Error == "" {
		return nil
	}
	err := &remoteError{text: r.Error}
	for _, name := range r.Kinds {
		err.kinds = append(err.kinds, errorKinds[name])
	}
	return err
}

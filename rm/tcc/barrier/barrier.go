// Package barrier protects a plain HTTP or gRPC service that takes part in TCC (try, confirm, cancel). Such a service
// has no connection to the coordinator. Another service calls it through package rm/tcc/remote, and the calls may be
// repeated, missing or late. With a barrier, each operation takes effect at most once.
//
// The service's database needs the table of package fence. [Handler] serves all three operations over HTTP:
//
//	http.Handle("/stock", barrier.Handler(f, func(tx *sql.Tx, b barrier.Barrier, r *http.Request) error {
//		switch b.Op {
//		case barrier.Try:
//			return reserve(tx, r)
//		case barrier.Confirm:
//			return confirm(tx, r)
//		default:
//			return cancel(tx, r)
//		}
//	}))
//
// In other servers, read the [Barrier] with [FromHeader] or [FromMetadata], and call [Barrier.Do]. Programs in other
// languages can read the same headers.
package barrier

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
)

// The HTTP headers that identify a call's branch and operation. In gRPC they are metadata keys, in lower case.
const (
	HeaderXID    = "Qiao-Xid"
	HeaderBranch = "Qiao-Branch"
	HeaderOp     = "Qiao-Op"
	// HeaderAction names the caller's resource, for people who read the table.
	HeaderAction = "Qiao-Action"
)

// Op is the TCC operation that a call requests.
type Op string

// The operations.
const (
	Try     Op = "try"
	Confirm Op = "confirm"
	Cancel  Op = "cancel"
)

// Barrier identifies the branch and the operation of a call. It is read from the call's headers.
type Barrier struct {
	XID    string
	Branch int64
	Op     Op
	Action string
}

// ErrNoBarrier means that a call's headers do not say which branch it is for. It did not come through package remote,
// or a proxy drops the headers.
var ErrNoBarrier = errors.New("the call has no barrier headers")

// Maximum lengths of an XID and of an action name, in bytes. They match the columns of the fence table.
const (
	maxXIDLength    = 128
	maxActionLength = 64
)

// FromHeader reads the headers of an HTTP request.
func FromHeader(h http.Header) (Barrier, error) {
	return parseHeaders(func(name string) []string { return h.Values(name) })
}

// FromMetadata reads the metadata of a gRPC call, a metadata.MD.
func FromMetadata(md map[string][]string) (Barrier, error) {
	return parseHeaders(func(name string) []string { return md[strings.ToLower(name)] })
}

// parseHeaders builds and validates a Barrier. values returns all values of the header with the given name.
func parseHeaders(values func(name string) []string) (b Barrier, err error) {
	texts := make(map[string]string, 4)
	for _, name := range []string{HeaderXID, HeaderBranch, HeaderOp, HeaderAction} {
		v := values(name)
		switch {
		case len(v) == 0 && name != HeaderAction:
			return b, fmt.Errorf("%w: %s is missing", ErrNoBarrier, name)
		case len(v) > 1:
			return b, fmt.Errorf("%w: %s is there %d times", ErrNoBarrier, name, len(v))
		case len(v) == 1:
			texts[name] = v[0]
		}
	}
	b = Barrier{XID: texts[HeaderXID], Op: Op(texts[HeaderOp]), Action: texts[HeaderAction]}
	if b.XID == "" || len(b.XID) > maxXIDLength {
		return b, fmt.Errorf("%w: %s has %d bytes: want 1 to %d", ErrNoBarrier, HeaderXID, len(b.XID), maxXIDLength)
	}
	if len(b.Action) > maxActionLength {
		return b, fmt.Errorf("%w: %s has %d bytes: want at most %d", ErrNoBarrier, HeaderAction, len(b.Action), maxActionLength)
	}
	b.Branch, err = strconv.ParseInt(texts[HeaderBranch], 10, 64)
	if err != nil {
		return b, fmt.Errorf("%w: %s %q is no number", ErrNoBarrier, HeaderBranch, texts[HeaderBranch])
	}
	if b.Op != Try && b.Op != Confirm && b.Op != Cancel {
		return b, fmt.Errorf("%w: %s %q: want try, confirm or cancel", ErrNoBarrier, HeaderOp, b.Op)
	}
	return b, nil
}

// Set writes the headers of a call.
func (b Barrier) Set(h http.Header) {
	h.Set(HeaderXID, b.XID)
	h.Set(HeaderBranch, strconv.FormatInt(b.Branch, 10))
	h.Set(HeaderOp, string(b.Op))
	h.Set(HeaderAction, b.Action)
}

// Do runs fn in a local transaction of f's database and commits it. The same transaction records that the operation has
// run for this branch. Do returns nil without calling fn for a repeated confirm or cancel, and for a cancel whose try
// never arrived.
//
// Use [Never] to check whether an error is permanent. After any other error, the same call may be retried.
func (b Barrier) Do(ctx context.Context, f *fence.Fence, fn func(tx *sql.Tx) error) error {
	branch := rm.Branch{XID: b.XID, ID: b.Branch, Type: protocol.TypeTCC, ResourceID: b.Action}
	switch b.Op {
	case Try:
		return f.Try(ctx, branch, fn)
	case Confirm:
		return f.Confirm(ctx, branch, fn)
	case Cancel:
		return f.Cancel(ctx, branch, fn)
	}
	return fmt.Errorf("%w: operation %q", ErrNoBarrier, b.Op)
}

// refused wraps an error that Refuse has marked as final.
type refused struct{ error }

func (r refused) Unwrap() error { return r.error }

// Refuse marks an error of a try as the participant's final refusal, such as "not enough in stock": the branch is
// cancelled. It returns nil for nil.
func Refuse(err error) error {
	if err == nil {
		return nil
	}
	return refused{err}
}

// Never reports whether err is permanent, so that a retry can never succeed. A participant responds to a permanent
// error with 409 Conflict, or with the gRPC status ABORTED.
func Never(err error) bool {
	var r refused
	return errors.As(err, &r) || errors.Is(err, fence.ErrSuspended) || errors.Is(err, fence.ErrContradiction)
}

// Handler returns an HTTP handler that serves the three operations of an action. It reads the Barrier from the headers
// and runs fn through [Barrier.Do]. The response status is:
//
//   - 204 on success.
//   - 400 if the barrier headers are missing or invalid.
//   - 409 for a permanent error (see [Never]).
//   - 500 for any other error, which the caller retries.
//
// The text of an error is sent to the caller.
func Handler(f *fence.Fence, fn func(tx *sql.Tx, b Barrier, r *http.Request) error) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		b, err := FromHeader(r.Header)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		err = b.Do(r.Context(), f, func(tx *sql.Tx) error { return fn(tx, b, r) })
		switch {
		case err == nil:
			w.WriteHeader(http.StatusNoContent)
		case Never(err):
			http.Error(w, errdoc.Strip(err.Error()), http.StatusConflict)
		default:
			http.Error(w, errdoc.Strip(err.Error()), http.StatusInternalServerError)
		}
	})
}

package qiao

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"reflect"
	"time"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/internal/exactjson"
	"github.com/qiao-tx/qiao/internal/host"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/oncetable"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// These are the limits of a [Once], in bytes.
const (
	// MaxOnceKey limits a key.
	MaxOnceKey = protocol.MaxBusinessKey
	// MaxOnceResult limits a result, as JSON.
	MaxOnceResult = 64 << 10
)

// ErrKeyReused means that a key of a [Once] has committed for a request with another fingerprint. The function has not run.
var ErrKeyReused = oncetable.ErrKeyReused

// Once runs a kind of transaction, such as placing an order, at most once for each key. T is the transaction's result.
// Create it with [SetupOnce]. It is safe for concurrent use, and all replicas that use one database share their keys.
type Once[T any] struct {
	app   *App
	table *oncetable.Table
	cfg   OnceConfig
	// optional lists the fields of T that JSON omits if they are empty.
	optional string
}

// maxOptionalFields limits Once.optional, in bytes, because each key stores it.
const maxOptionalFields = 2000

// OnceConfig holds the settings of [SetupOnceWith].
type OnceConfig struct {
	// Options applies to each transaction. Name is required, and keys with different names are independent. Leave out
	// BusinessKey, Propagation, RollbackFor and NoRollbackFor.
	Options Options
	// Keep is how long a key and its result are kept, from the start of their transaction. Afterwards, the key runs the
	// function again. Default 7 days.
	Keep time.Duration
}

// SetupOnce returns a Once for the transactions with the given name, such as "place-order". It keeps their keys and
// results in db, which must be a database of app. It creates the table qiao_once if that is missing, and deletes expired
// keys until the App is closed. It fails if JSON cannot hold a T, for example because of an unexported field.
func SetupOnce[T any](ctx context.Context, app *App, db *sql.DB, name string) (*Once[T], error) {
	return SetupOnceWith[T](ctx, app, db, OnceConfig{Options: Options{Name: name}})
}

// SetupOnceWith is like [SetupOnce], with further settings.
func SetupOnceWith[T any](ctx context.Context, app *App, db *sql.DB, cfg OnceConfig) (*Once[T], error) {
	switch opts := cfg.Options; {
	case opts.Name == "":
		return nil, errors.New("set up Once: give the transaction a name, such as place-order")
	case opts.BusinessKey != "" || opts.Propagation != tm.Required || len(opts.RollbackFor)+len(opts.NoRollbackFor) > 0:
		return nil, fmt.Errorf("set up Once %q: leave out BusinessKey, Propagation, RollbackFor and NoRollbackFor", opts.Name)
	case cfg.Keep < 0:
		return nil, fmt.Errorf("set up Once %q: Keep is %v; leave it out for 7 days", opts.Name, cfg.Keep)
	}
	if err := exactjson.CheckType(reflect.TypeFor[T]()); err != nil {
		return nil, fmt.Errorf("set up Once %q: %w", cfg.Options.Name, err)
	}
	cfg.Keep = cmp.Or(cfg.Keep, 7*24*time.Hour)
	table, err := oncetable.Open(ctx, host.Of(app), db)
	if err != nil {
		return nil, fmt.Errorf("set up Once %q: %w", cfg.Options.Name, err)
	}
	optional := exactjson.OptionalFields(reflect.TypeFor[T](), maxOptionalFields)
	return &Once[T]{app: app, table: table, cfg: cfg, optional: optional}, nil
}

// Run calls fn in a global transaction, as [App.Run] does, unless a transaction with this key has committed. In that
// case it returns the stored result. If another call with the key is running, in any replica, Run waits for its outcome.
// After a rollback, the key is free again.
//
// So it is safe to call Run again after an error, including [ErrOutcomeUnknown]. If the other call has not ended
// after the transaction's timeout, the error matches [ErrLockConflict].
//
// Do not call again after [ErrHeuristic]. If the coordinator has lost a transaction that still holds its key, the key fails
// with that error until an operator has repaired it. But a key whose own branch was rolled back is free, although lost work
// of a called service may remain.
//
// The key is UTF-8 of 1 to [MaxOnceKey] bytes, and compares exactly. It also becomes the transaction's business key. The
// result is stored as JSON, and every caller gets the decoded value. A result that would not come back equal rolls back.
//
// If ctx carries a transaction, fn joins it, and an error of fn rolls that whole transaction back.
func (o *Once[T]) Run(ctx context.Context, key string, fn func(ctx context.Context) (T, error)) (T, error) {
	return o.RunWith(ctx, key, "", fn)
}

// RunWith is like [Once.Run], but fails with [ErrKeyReused] if the key has committed for a different request. fingerprint
// is any text that describes the request, such as its body, and only its hash is stored. An empty fingerprint, in this
// call or in the first, matches every request.
func (o *Once[T]) RunWith(ctx context.Context, key, fingerprint string, fn func(ctx context.Context) (T, error)) (T, error) {
	var result T
	name := o.cfg.Options.Name
	if key == "" || len(key) > MaxOnceKey || !utf8.ValidString(key) {
		return result, fmt.Errorf("run %q once: the key %.40q has %d bytes; want UTF-8 of 1 to %d bytes", name, key, len(key), MaxOnceKey)
	}
	entry := o.table.Entry(name, key, fingerprint, o.optional)
	defer entry.Close()
	giveUp := time.Now().Add(cmp.Or(o.cfg.Options.Timeout, o.app.timeout))
	for round := 0; ; round++ {
		stored, err := entry.Attempt(ctx, giveUp, func() (oncetable.Result, error) { return o.runIfFree(ctx, key, entry, fn) })
		if errors.Is(err, oncetable.ErrLost) {
			return result, fmt.Errorf("%w: %w", ErrHeuristic, err)
		}
		if err != nil {
			return result, err
		}
		if stored.JSON != nil {
			var decoded T
			if err := exactjson.Decode(stored.JSON, stored.Optional, &decoded); err != nil {
				return result, fmt.Errorf("run %q once: the key %q has committed, but its stored result does not fit the type %T: %w", name, key, result, err)
			}
			return decoded, nil
		}
		if !time.Now().Before(giveUp) {
			return result, fmt.Errorf("run %q once: %w: another call with the key %q has not ended yet; call again later", name, ErrLockConflict, key)
		}
		if err := sleep.For(ctx, backoff.Delay(round, 2*time.Millisecond, 100*time.Millisecond)); err != nil {
			return result, fmt.Errorf("run %q once: wait for another call with the key %q: %w", name, key, err)
		}
	}
}

// runIfFree takes the key, calls fn and stores its result, all in one transaction. It returns no result
// if another call has taken the key first.
func (o *Once[T]) runIfFree(ctx context.Context, key string, entry *oncetable.Entry, fn func(context.Context) (T, error)) (stored oncetable.Result, err error) {
	opts := o.cfg.Options
	opts.BusinessKey = key
	outer := xid.Active(ctx)
	if xid.ActiveType(ctx) == xid.TypeAT {
		opts.Propagation = tm.Nested // A failed function must not leave its key to a caller that ignores the error.
	}
	ctx = inflight.WithoutAttempt(ctx) // The key makes a repeated call harmless.
	err = o.app.RunWith(ctx, opts, func(ctx context.Context) error {
		stored = oncetable.Result{}
		if err := requireBranches(ctx); err != nil {
			return fmt.Errorf("run %q once: %w", opts.Name, err)
		}
		expires := time.Now().Add(o.cfg.Keep)
		switch taken, err := entry.Take(ctx, expires); {
		case err != nil:
			return err
		case !taken && xid.Active(ctx) == outer:
			stored, err = entry.OwnResult(ctx)
			return err // Without a result, the enclosing transaction continues too.
		case !taken:
			return errKeyTaken
		}
		result, err := fn(ctx)
		if err != nil {
			return err
		}
		stored.JSON, err = encodeResult(result)
		if err != nil {
			return fmt.Errorf("run %q once: %w", opts.Name, err)
		}
		return entry.Store(ctx, expires, stored.JSON, xid.Active(ctx) == outer)
	})
	if errors.Is(err, errKeyTaken) {
		return oncetable.Result{}, nil
	}
	return stored, err
}

// errKeyTaken rolls back the transaction of a call that has lost the race for its key. A commit would run the AfterCommit
// hooks, and show in the history as a second order.
var errKeyTaken = errors.New("another call has taken the key first")

// requireBranches returns an error unless a rollback would undo the writes of ctx, and so free the key.
func requireBranches(ctx context.Context) error {
	switch {
	case xid.ActiveType(ctx) != xid.TypeAT:
		return fmt.Errorf("%w, and a degraded client cannot roll a key back", ErrUnavailable)
	case xid.Enclosing(ctx).IsTry():
		return errors.New("a rollback would not free a key that is taken in a TCC try; use a fenced action there")
	}
	return nil
}

// encodeResult returns the JSON of result. It fails if later callers could not get the result back.
func encodeResult[T any](result T) ([]byte, error) {
	text, err := exactjson.Encode(result)
	if err != nil {
		return nil, fmt.Errorf("the result: %w", err)
	}
	if len(text) > MaxOnceResult {
		return nil, fmt.Errorf("the result has %d bytes of JSON, and at most %d are stored; return an ID instead", len(text), MaxOnceResult)
	}
	return text, nil
}

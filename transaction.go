package qiao

import (
	"context"

	"github.com/qiao-tx/qiao/internal/txstack"
	"github.com/qiao-tx/qiao/tm"
)

// These are the errors of [App.Run] that most programs handle. Match them with errors.Is. Package tm has the others.
var (
	// ErrUnavailable means that the coordinator could not be reached. The transaction has not committed, so it can be
	// run again later.
	ErrUnavailable = tm.ErrUnavailable
	// ErrLockConflict means that the transaction was rolled back because another one changed the same row. Run it
	// again, or set Options.Retries.
	ErrLockConflict = tm.ErrLockConflict
	// ErrCannotValidate means that a query, a called service or the coordinator cannot serve Options.RepeatableRead.
	ErrCannotValidate = tm.ErrCannotValidate
	// ErrOutcomeUnknown means that the commit was requested, but the response was lost. The transaction is still
	// atomic, but it may have committed, so run it again only through a [Once]. If the message says that the coordinator
	// does not know the transaction, check the called services' data first.
	ErrOutcomeUnknown = tm.ErrOutcomeUnknown
	// ErrMismatch means that the transaction was rolled back because it held the work of a failed or repeated call. Run it
	// again, or set Options.Retries.
	ErrMismatch = tm.ErrMismatch
	// ErrRepeatedCall means that the handler's call was retried, and that another attempt has committed or still may. To
	// return that attempt's result instead, use a [Once].
	ErrRepeatedCall = tm.ErrRepeatedCall
	// ErrHeuristic means that the transaction did not end as decided, for example because a row was changed from outside
	// and cannot be restored. An operator must repair it, so do not run it again.
	ErrHeuristic = tm.ErrHeuristic
)

// Options holds the settings of [App.RunWith]. All fields are optional. These are the fields that most programs use:
//
//   - Name appears in the console and in logs. Default "default".
//   - Timeout is the time after which the coordinator rolls the transaction back. Default: Config.TM.Timeout, or else
//     60 s.
//   - Retries is how often the function may run again, each time in a new transaction. Default 0. Anything that the
//     function does outside of the transaction is repeated.
//   - RetryFor selects the errors that are retried. Default: [ErrLockConflict] and [ErrMismatch].
//   - RetryDelay is the mean delay before the first retry. It doubles up to six times. Default 20 ms.
//   - RepeatableRead lets the transaction commit only if the rows that it has read are unchanged. Set Retries with it.
//   - BusinessKey is your own name for the transaction, such as an order number, by which operators can find it.
//   - Propagation says what happens if the context already carries a transaction. The default, [tm.Required], joins
//     that transaction. [tm.RequiresNew] begins a separate one.
//   - NoRollbackFor selects errors of the function that still commit. By default, every error rolls back.
//
// [tm.Options] describes every field.
type Options = tm.Options

// Run calls fn in a global transaction. It commits if fn returns nil. It rolls back, in every database and service, if
// fn returns an error, panics or takes longer than a minute. Run returns nil only if the transaction has committed.
// The name, such as "place-order", appears in the console and in logs.
//
// Pass fn's context to every statement and call, because that context carries the transaction. If ctx already carries a
// transaction, fn joins it, and the Run that began it decides whether it commits. An HTTP request's context
// carries the caller's transaction only behind [App.Middleware]. In a saga's step or a try, Run begins its own transaction.
//
// Once the coordinator has been unreachable for five seconds, Run returns [ErrUnavailable] at once, without calling fn.
func (a *App) Run(ctx context.Context, name string, fn func(ctx context.Context) error) error {
	return a.RunWith(ctx, Options{Name: name}, fn)
}

// RunWith is like [App.Run], with further settings.
func (a *App) RunWith(ctx context.Context, opts Options, fn func(ctx context.Context) error) error {
	return a.client.TM().Run(ctx, opts, func(ctx context.Context) (err error) {
		// txstack.Run calls fn, and lets App.Transport warn about requests that
		// fn sends without this context.
		txstack.Run(func() { err = fn(ctx) })
		return err
	})
}

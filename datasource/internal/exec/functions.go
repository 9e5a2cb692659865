package exec

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// Limits of a functionCache.
const (
	functionTTL  = 15 * time.Minute
	maxFunctions = 4096
)

// functionCache remembers what stored functions do.
type functionCache struct {
	mu    sync.Mutex
	known map[sqlparse.Call]cachedFunction
}

type cachedFunction struct {
	dialect.Function
	readAt time.Time
}

func (f *functionCache) clear() {
	f.mu.Lock()
	defer f.mu.Unlock()
	clear(f.known)
}

func (f *functionCache) find(ctx context.Context, c *Conn, call sqlparse.Call) (dialect.Function, error) {
	f.mu.Lock()
	cached, found := f.known[call]
	f.mu.Unlock()
	if found && time.Since(cached.readAt) < functionTTL {
		return cached.Function, nil
	}
	read, err := c.dialect.Function(ctx, catalog{c}, c.source.Side.Try, call)
	if err == nil && c.source.LockReads {
		read.Reads, err = meta.FunctionReads(ctx, catalog{c}, c.dialect.ID(), call)
	}
	if err != nil {
		return read, fmt.Errorf("find out what the function %s does: %w", call.Name, err)
	}
	if read.Suspect {
		c.source.Warnings.WarnContext(ctx, "the function "+call.Name+" may change rows, which a rollback does not restore",
			"remedy", "run its statements one by one, or, "+read.Remedy)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.known == nil || len(f.known) >= maxFunctions {
		f.known = map[sqlparse.Call]cachedFunction{}
	}
	f.known[call] = cachedFunction{read, time.Now()}
	return read, nil
}

// checkCalls refuses functions that report on the previous statement, and those that change rows, even indirectly.
// If only running them can tell, unproven is the refusal in case the statement shows that they do. That is so for lack of
// a connection, and for dynamic SQL in a plain query.
func (c *Conn) checkCalls(ctx context.Context, scope Scope, st *sqlparse.Statement) (unproven, err error) {
	if c.tx != nil && c.tx.rollbackOnly != nil {
		return nil, nil
	}
	for _, call := range st.Calls {
		if instead := c.dialect.LastStatementFunction(strings.ToLower(call.Name), c.tx == nil && !scope.LocksOnly); instead != "" {
			return nil, sqlparse.Refuse(call.Name+"(), which may refer to one of AT's own statements instead of the program's last one", "use "+instead)
		}
	}
	dynamic, catches := false, false
	for i, calls := 0, st.Calls; i < len(calls); i++ {
		f, err := c.source.functions.find(ctx, c, calls[i])
		if err != nil && !errors.Is(err, sidepool.ErrUnavailable) {
			return nil, err
		}
		if f.Writes || f.Dynamic || err != nil {
			unproven = sqlparse.Refuse("the function "+calls[i].Name+" may change rows that are not in the images",
				"run its statements one by one, or, "+f.Remedy)
		}
		dynamic = dynamic || f.Dynamic
		catches = catches || f.Catches // a handler would take the refused write for a failure of its own
		if f.Writes || dynamic && (catches || st.Kind != sqlparse.Read) {
			return nil, unproven
		}
		c.state.callsSet = c.state.callsSet || f.Sets
		for _, inner := range f.Calls {
			if !slices.Contains(calls, inner) {
				calls = append(slices.Clip(calls), inner)
			}
		}
	}
	return unproven, nil
}

// executeWatched runs a statement whose functions may write, and returns refusal if they do.
func (c *Conn) executeWatched(ctx context.Context, scope Scope, r Request, args []any, refusal error) (result Result, err error) {
	watched := func(tx *Tx) (err error) {
		if d, ok := c.dialect.(dialect.ReadOnlyRunner); ok {
			result, err = tx.executeReadOnly(ctx, d, r, refusal)
		} else {
			result, err = tx.executeCounted(ctx, r, args, refusal)
		}
		return err
	}
	if c.tx != nil {
		err = watched(c.tx)
	} else {
		err = c.autocommit(ctx, scope, watched)
	}
	return result, err
}

// executeCounted makes the transaction rollback-only if a function has written.
func (t *Tx) executeCounted(ctx context.Context, r Request, args []any, refusal error) (result Result, err error) {
	var failure error // an image may have called the function before that
	written, err := t.conn.session.countWrites(ctx, func() error {
		result, failure = t.execute(ctx, r, args, Buffer)
		return nil
	})
	if err == nil && written.Statements > 0 {
		err = refusal
	}
	t.fail(err, true)
	return result, cmp.Or(failure, err)
}

// executeReadOnly has the server stop a plain query at its first write. The transaction can go on after that.
func (t *Tx) executeReadOnly(ctx context.Context, d dialect.ReadOnlyRunner, r Request, refusal error) (Result, error) {
	if err := t.usable(); err != nil {
		return Result{}, err
	}
	if r.locksRead {
		return Result{}, refusal
	}
	t.used = true
	s := &t.conn.session
	send := func(statements ...string) (err error) {
		for i := 0; i < len(statements) && err == nil; i++ {
			_, err = s.Exec(ctx, statements[i])
		}
		t.fail(err, false)
		return err
	}
	const release = "RELEASE SAVEPOINT qiao_read_only"
	if err := send("SAVEPOINT qiao_read_only", d.ReadOnly()); err != nil {
		return Result{}, err
	}
	result, err := s.run(ctx, r.command(Buffer))
	if sqlerr.ReadOnly(err) {
		return Result{}, cmp.Or(send("ROLLBACK TO SAVEPOINT qiao_read_only", release), refusal)
	}
	if err != nil {
		t.fail(err, false)
		return Result{}, err
	}
	return result, send(release)
}

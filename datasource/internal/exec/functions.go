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
// If it lacks a connection to find that out, unproven is the refusal in case the statement shows that they do.
func (c *Conn) checkCalls(ctx context.Context, scope Scope, st *sqlparse.Statement) (unproven, err error) {
	if c.tx != nil && c.tx.rollbackOnly != nil {
		return nil, nil
	}
	for _, call := range st.Calls {
		if instead := c.dialect.LastStatementFunction(strings.ToLower(call.Name), c.tx == nil && !scope.LocksOnly); instead != "" {
			return nil, sqlparse.Refuse(call.Name+"(), which may refer to one of AT's own statements instead of the program's last one", "use "+instead)
		}
	}
	for i, calls := 0, st.Calls; i < len(calls); i++ {
		f, err := c.source.functions.find(ctx, c, calls[i])
		if err != nil && !errors.Is(err, sidepool.ErrUnavailable) {
			return nil, err
		}
		if f.Writes || err != nil {
			unproven = sqlparse.Refuse("the function "+calls[i].Name+" may change rows that are not in the images",
				"run its statements one by one, or, "+f.Remedy)
		}
		if f.Writes {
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

// executeWatched runs a statement, and makes its transaction rollback-only with refusal if a function has written.
func (c *Conn) executeWatched(ctx context.Context, scope Scope, r Request, args []any, refusal error) (result Result, err error) {
	watched := func(tx *Tx) error {
		var failure error // an image may have called the function before that
		written, err := c.session.countWrites(ctx, func() error {
			result, failure = tx.execute(ctx, r, args, Buffer)
			return nil
		})
		if err == nil && written.Statements > 0 {
			err = refusal
		}
		tx.fail(err, true)
		return cmp.Or(failure, err)
	}
	if c.tx != nil {
		err = watched(c.tx)
	} else {
		err = c.autocommit(ctx, scope, watched)
	}
	return result, err
}

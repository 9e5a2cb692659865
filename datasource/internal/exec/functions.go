package exec

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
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
	read, err := c.dialect.Function(ctx, catalog{c}, c.source.Side.Scratch, call)
	if err != nil {
		return read, fmt.Errorf("find out what the function %s does: %w", call.Name, err)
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
func (c *Conn) checkCalls(ctx context.Context, scope Scope, st *sqlparse.Statement) error {
	if c.tx != nil && c.tx.rollbackOnly != nil {
		return nil
	}
	for _, call := range st.Calls {
		if instead := c.dialect.LastStatementFunction(strings.ToLower(call.Name), c.tx == nil && !scope.LocksOnly); instead != "" {
			return sqlparse.Refuse(call.Name+"(), which may refer to one of AT's own statements instead of the program's last one", "use "+instead)
		}
	}
	for i, calls := 0, st.Calls; i < len(calls); i++ {
		f, err := c.source.functions.find(ctx, c, calls[i])
		if err != nil {
			return err
		}
		if f.Writes {
			return sqlparse.Refuse("the function "+calls[i].Name+" may change rows that are not in the images",
				"run its statements one by one, or, "+f.Remedy)
		}
		c.state.callsSet = c.state.callsSet || f.Sets
		for _, inner := range f.Calls {
			if !slices.Contains(calls, inner) {
				calls = append(slices.Clip(calls), inner)
			}
		}
	}
	return nil
}

// Package txstack tells whether the current goroutine runs the code of a global transaction, even if that code has
// dropped the transaction's context. It also remembers the queries that such code sends without the context.
//
// [Run] leaves a marker on the call stack, and [Inside] looks for it. The results serve only for warnings, because they
// miss other goroutines and very deep stacks. [Owner] recognizes the goroutine that began some work.
package txstack

import (
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	maxDepth = 128
	// maxLoads limits the queries that are remembered for one goroutine. The oldest is dropped first.
	maxLoads = 64
)

// Load is a query that a transaction's code has sent without the transaction's context.
type Load struct {
	ResourceID, SQL string
	// At is when the query was first sent.
	At time.Time
}

var (
	// running counts the open calls of Run, and loaders the entries of loads. While they are zero, no stack is inspected.
	running, loaders atomic.Int64
	// loads maps the ID of a goroutine to its []Load. Only that goroutine uses the entry.
	loads sync.Map
)

// marker is the address in mark to which work returns.
var marker = func() uintptr {
	var callers [1]uintptr
	mark(func() { runtime.Callers(2, callers[:]) })
	return callers[0]
}()

//go:noinline
func mark(work func()) { work() }

// Run calls work, which is the application's code in a global transaction. Calls may be nested.
func Run(work func()) {
	running.Add(1)
	returned := false
	defer func() {
		running.Add(-1)
		// During a panic, this call's own marker is still on the stack.
		if loaders.Load() == 0 || (returned && Inside()) {
			return
		}
		if _, found := loads.LoadAndDelete(goroutineID()); found {
			loaders.Add(-1)
		}
	}()
	mark(work)
	returned = true
}

// Inside reports whether Run is on the current goroutine's call stack.
func Inside() bool {
	if running.Load() == 0 {
		return false
	}
	var callers [maxDepth]uintptr
	depth := runtime.Callers(2, callers[:])
	return slices.Contains(callers[:depth], marker)
}

// NoteLoad remembers a query until the current goroutine leaves its outermost Run. Outside of Run it does nothing.
func NoteLoad(resourceID, query string) {
	if !Inside() {
		return
	}
	id := goroutineID()
	known := loadsOf(id)
	if slices.ContainsFunc(known, func(l Load) bool { return l.SQL == query && l.ResourceID == resourceID }) {
		return
	}
	if known == nil {
		loaders.Add(1)
	}
	if len(known) == maxLoads {
		known = known[1:]
	}
	loads.Store(id, append(known, Load{resourceID, query, time.Now()}))
}

// Loads returns the queries that NoteLoad has remembered for the current goroutine.
func Loads() []Load {
	if loaders.Load() == 0 {
		return nil
	}
	return loadsOf(goroutineID())
}

func loadsOf(id string) []Load {
	entry, _ := loads.Load(id)
	known, _ := entry.([]Load)
	return known
}

// goroutineID extracts the number from a stack trace, which begins with "goroutine 17 ". It is far slower than Inside.
func goroutineID() string {
	trace := make([]byte, 32)
	length := runtime.Stack(trace, false /* all */)
	id, _, _ := strings.Cut(strings.TrimPrefix(string(trace[:length]), "goroutine "), " ")
	return id
}

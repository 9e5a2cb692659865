package shared

import (
	"fmt"
	"log/slog"
	"sync"

	"github.com/qiao-tx/qiao/storage"
)

// Damages is the set of damaged transactions that a node has encountered. A transaction is damaged if its stored record
// was edited and is invalid (storage.ErrDamaged). The record's original content is unknown, so the transaction makes no
// progress until the record is corrected.
//
// Each store chooses the names by which it identifies transactions here. Damages is safe for concurrent use.
type Damages struct {
	logger *slog.Logger

	mu sync.Mutex
	// lastError maps each damaged transaction to the text of its last error, so that the same error is logged only
	// once.
	lastError map[string]string
}

// NewDamages returns an empty set. Each damaged transaction is reported to logger once, and again if its error changes.
func NewDamages(logger *slog.Logger) *Damages {
	return &Damages{logger: logger, lastError: make(map[string]string)}
}

// maxLogged limits the number of damaged transactions that are logged, in case all records have been edited.
const maxLogged = 100

// Found records a damaged transaction. It returns the error for the request that tried to use the transaction, which
// wraps both storage.ErrUnavailable and damage.
func (l *Damages) Found(name string, damage error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if text := damage.Error(); l.lastError[name] != text {
		l.lastError[name] = text
		if len(l.lastError) <= maxLogged {
			l.logger.Error("the stored record of a transaction was edited and is invalid; the transaction waits, and keeps its locks, until the record is corrected",
				"transaction", name, "error", damage)
		}
	}
	return fmt.Errorf("%w: %w", storage.ErrUnavailable, damage)
}

// Mended removes a transaction from the set, because it is valid again or has been deleted.
func (l *Damages) Mended(name string) {
	l.mu.Lock()
	_, known := l.lastError[name]
	delete(l.lastError, name)
	l.mu.Unlock()
	if known {
		l.logger.Info("a damaged transaction was repaired or removed", "transaction", name)
	}
}

// Some returns the names of at most n damaged transactions, in no particular order.
func (l *Damages) Some(n int) (names []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for name := range l.lastError {
		if len(names) == n {
			break
		}
		names = append(names, name)
	}
	return names
}

// Has reports whether the named transaction is known to be damaged.
func (l *Damages) Has(name string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, damaged := l.lastError[name]
	return damaged
}

// Count returns the number of known damaged transactions.
func (l *Damages) Count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.lastError)
}

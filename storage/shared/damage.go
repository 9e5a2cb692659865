package shared

import (
	"fmt"
	"log/slog"
	"sync"

	"github.com/qiao-tx/qiao/storage"
)

// Damages has the damaged transactions that a node has met (storage.ErrDamaged), by the names
// that its store gives them. What a damaged record said is unknown, so its transaction waits until
// the record is corrected.
type Damages struct {
	logger *slog.Logger

	mu sync.Mutex
	// told is what the log knows of each transaction.
	told map[string]string
}

// NewDamages returns an empty list. The logger is told of each once.
func NewDamages(logger *slog.Logger) *Damages {
	return &Damages{logger: logger, told: make(map[string]string)}
}

// maxTold bounds the lines of the log, should somebody have edited everything.
const maxTold = 100

// Found notes a damaged transaction, and returns the error for who asks for it.
func (l *Damages) Found(name string, damage error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if text := damage.Error(); l.told[name] != text {
		l.told[name] = text
		if len(l.told) <= maxTold {
			l.logger.Error("the stored record of a transaction was edited and is invalid; the transaction waits, and keeps its locks, until the record is corrected",
				"transaction", name, "error", damage)
		}
	}
	return fmt.Errorf("%w: %w", storage.ErrUnavailable, damage)
}

// Mended forgets a transaction that can be read again, or is gone.
func (l *Damages) Mended(name string) {
	l.mu.Lock()
	_, known := l.told[name]
	delete(l.told, name)
	l.mu.Unlock()
	if known {
		l.logger.Info("a damaged transaction was repaired or removed", "transaction", name)
	}
}

// Some lists at most n of them, in no order.
func (l *Damages) Some(n int) (names []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for name := range l.told {
		if len(names) == n {
			break
		}
		names = append(names, name)
	}
	return names
}

// Has reports whether a transaction is one of them.
func (l *Damages) Has(name string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, damaged := l.told[name]
	return damaged
}

// Count is how many there are.
func (l *Damages) Count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.told)
}

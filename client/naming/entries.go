package naming

import (
	"fmt"
	"log/slog"
	"slices"
	"sync"
)

// Entries converts the entries that a registry lists into coordinator addresses, and warns about entries that are not
// host:port. It is safe for concurrent use.
type Entries struct {
	// Logger receives one warning for each invalid entry.
	Logger *slog.Logger
	// Of names the registry and the path within it, for the warnings.
	Of string

	mu          sync.Mutex
	lastInvalid []string // lastInvalid holds the invalid entries of the previous call, which are not logged again.
}

// Addresses returns the valid addresses in the entries, sorted and without duplicates.
func (e *Entries) Addresses(entries []string) (addresses []string) {
	var invalid []string
	for _, entry := range entries {
		address, err := FromSeata(entry)
		switch {
		case err != nil:
			invalid = append(invalid, entry)
		case !slices.Contains(addresses, address):
			addresses = append(addresses, address)
		}
	}
	slices.Sort(addresses)

	e.mu.Lock()
	defer e.mu.Unlock()
	for _, entry := range invalid {
		if !slices.Contains(e.lastInvalid, entry) {
			e.Logger.Warn("ignoring an entry of the registry that is not the host:port of a coordinator", "registry", e.Of, "entry", fmt.Sprintf("%.100q", entry))
		}
	}
	e.lastInvalid = invalid
	return addresses
}
